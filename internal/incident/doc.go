// Package incident is what a node knows about attacks. Lists, pages, alerts, mail, reports and replay all read its Store. It has no
// clock and does no I/O: package watch samples flows for it, history keeps it on disk, and share carries it between nodes.
//
// # Reports, rows and incidents
//
// A Report is the latest signal of one detector about one attack, with its verdict. A Row is the reports that are about the same
// packets. An incident is all rows of one victim (a customer, or one of its links) until it has been quiet for ResumeWithin. It keeps
// its ID while vectors and targets change, and has a timeline, a chart, a summary of each row, and the sampled sources.
//
// # The path of a signal
//
// The leader decides on a signal, and calls Add. Rows reflect it at once. Tick, about once a second, carries the rows into the
// incidents and publishes a Snapshot. Package watch measures each of the Victims, and returns the results through Publish,
// SetMeasurement and SetHarms. Package history collects what is Unsaved.
//
// # Nodes and leader changes
//
// Nothing here is in the raft log. The leader sends an Update when an attack begins or ends, and all that it knows every Step. Only the
// leader judges and names incidents. Every node records them, with samples from its own flow store, so a new leader continues under
// the same IDs. Nodes exchange their saved records, and MergeEntries makes them converge. What no node has measured is a gap.
//
// # Locks and memory
//
// Signals wait for Store.mu and the lock of the mitigation histories, which are held only briefly and never during I/O. Incidents and
// curves have their own locks. No two are held at once.
//
// A report takes about 700 bytes, and the last hour of a mitigation 1,500; both are bounded at 20,000. At most MaxVictims rows have
// samples. An incident leaves memory ResumeWithin after its end, so memory does not grow with the history.
package incident
