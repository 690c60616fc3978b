x-node: &node
  build: .
  healthcheck:
    test: ["CMD", "node", "-e", "require('net').connect(8080, '127.0.0.1', process.exit)"]
    interval: 2s

x-environment: &environment
  PEERS: red,green,blue
  READS: ${READS:-primary}

services:
  red:
    <<: *node
    environment: { <<: *environment, NAME: red }
    ports: ["8080:8080"]
  green:
    <<: *node
    environment: { <<: *environment, NAME: green }
  blue:
    <<: *node
    environment: { <<: *environment, NAME: blue }
