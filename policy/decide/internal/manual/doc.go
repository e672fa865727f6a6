// Package manual evaluates the requests with which people start, change, extend and withdraw
// mitigations, declare traffic legitimate, and test routers.
package manual
