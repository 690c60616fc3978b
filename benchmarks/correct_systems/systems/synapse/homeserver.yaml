server_name: chat.test
listeners: [{port: 8008, type: http, bind_addresses: [0.0.0.0], resources: [{names: [client]}]}]
database: {name: psycopg2, allow_unsafe_locale: true, args: {host: db, user: app, dbname: app}}
media_store_path: media
signing_key_path: signing.key
report_stats: false
trusted_key_servers: []
federation_domain_whitelist: []
macaroon_secret_key: only-for-tests
enable_registration: true
enable_registration_without_verification: true
rc_message: {per_second: 1000, burst_count: 1000}
