package policy

// The leader makes no decision below LevelMin, but a node still replays log entries that were
// written at lower levels. State.Apply must treat such an entry as the version that wrote it did.
// Otherwise the node would evict other records, queue emails that were never due, or announce
// another rule, and its digest would differ from those of the other nodes.
//
// The predicates in this file are all the differences. They must stay as long as old logs are read.

// queuesNotices reports whether a change of a mitigation queues an email to its customer.
func (s *State) queuesNotices() bool { return s.Level() >= LevelRelease }

// keepsWithdrawnMitigations reports whether eviction spares an ended mitigation that a person
// withdrew while its attack continues.
func (s *State) keepsWithdrawnMitigations() bool { return s.Level() >= LevelRelease }

// keepsNeededAttacks reports whether eviction spares the attacks of running mitigations.
func (s *State) keepsNeededAttacks() bool { return s.Level() >= LevelRelease }

// strongerClaimWins reports whether a route carries the strongest action among the claims to its
// key. Otherwise, the origin of the claims decides.
func (s *State) strongerClaimWins() bool { return s.Level() >= LevelDefence }

// keepsDerivedQuarantines reports whether the quarantine of a provider's split or merged rule
// stays, although no route has its key.
func (s *State) keepsDerivedQuarantines() bool { return s.Level() >= LevelNetwork }
