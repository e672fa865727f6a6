package integration_test

const snmpd = `agentAddress udp:127.0.0.1:1161
rocommunity a-community 127.0.0.1
createUser tidegate SHA-256 "a long password" AES "another password"
rouser tidegate priv
`
