disable_mlock = true

storage "postgresql" {
  connection_url = "postgres://app@db/app?sslmode=disable"
}

listener "tcp" {
  address     = "0.0.0.0:8200"
  tls_disable = true
}
