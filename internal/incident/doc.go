// Package incident holds a node's in-memory view of attacks and incidents. The API, the web UI,
// alerts, mail and replay all read its [Store]. The package has no clock and does no I/O: package
// analyzer samples flows for it, package history saves it to disk, and package replication copies
// it between nodes.
//
// # Reports, merged attacks and incidents
//
// A report ([SignalRecord]) is the latest signal of one detector about one attack, with its
// verdict. A [MergedAttack], which is one row in a list of attacks, combines the reports that
// describe the same packets. An incident groups all attacks on one victim (a customer, or one of
// its links) until the victim has been quiet for [ResumeWithin]. An incident keeps its ID while
// vectors and targets change. It has a timeline, a chart, a summary of each attack, and the sampled
// source addresses.
//
// A congested transit circuit is an incident too, which the leader updates with
// [Store.ObserveCircuits]. It pages in place of the incidents that it explains.
//
// # The path of a signal
//
// The leader decides on a signal and calls [Store.Add], after which [Store.MergedAttacks] reflects it at
// once. [Store.Tick] runs about once a second, updates the incidents from the current attacks, and
// publishes the result for [Store.Snapshot]. Package analyzer measures each of [Store.Victims], and
// stores its results with [Store.PublishEffects], [Store.SetMeasurement] and [Store.SetHarms].
// Package history saves the entries that [Store.UnsavedEntries] yields.
//
// # Nodes and leader changes
//
// None of this data is in the raft log. The leader is the only writer of incidents. It sends its
// followers an [Update] when an attack or an incident changes, and a full update every [Step]. An
// update has copies of the changed records, so a new leader continues them under the same IDs.
// Nodes also exchange their saved records. [MergeEntries] joins the versions that successive leaders,
// or the nodes of older versions, have saved. A period that no node has measured remains a gap.
//
// # Locks and memory
//
// Signal processing waits for Store.mu and for the lock of the mitigation histories, so both are
// held only briefly and never during I/O. Incidents and curves have their own locks. No two of
// these locks are held at once.
//
// A report needs about 700 bytes, and a curve about 1,500 bytes. There are at most 20,000 of each.
// At most [MaxVictims] victims are sampled. An incident is removed from memory [ResumeWithin] after
// its end, so memory use does not grow with the history.
package incident
