// Package netns provides the simulated machines of a lab: Linux network namespaces, optionally with
// private mounts, and the processes that run in them.
//
// A Namespace has a worker thread inside the network namespace, on which it opens sockets and
// starts each Process. A Relay forwards TCP connections from the host into a Namespace. Addressing
// configures the addresses and routes of the current namespace.
//
// Child processes die with the process that started them. If that process is killed, the next run
// deletes its namespaces with RemoveLeftovers.
//
// The package knows nothing about routers or clusters and does not import "testing". Packages
// topology and drill, the `tidegate lab` commands and the integration tests use it.
package netns
