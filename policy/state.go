package policy

import (
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// These constants limit the history that a State retains. Apply enforces them, so every node evicts
// the same records.
const (
	// MaxOver is the number of ended mitigations that are kept. The earliest ended are evicted
	// first. Ended mitigations with queued customer notices do not count toward this limit, but the
	// total never exceeds twice MaxOver.
	MaxOver = 10_000
	// MaxAttacks is the number of attack records that are kept, ended or not. The least recently
	// changed are evicted first, except for those that a mitigation still needs.
	MaxAttacks = 100_000
	// maxPruneSkips is the maximum number of records that an eviction skips because they are still
	// needed.
	maxPruneSkips = 1_000
	// MaxResults is the number of write results that are kept. The oldest are evicted first.
	MaxResults = 10_000
	// Memory is how long ended attacks and the results of write requests are kept, as measured by
	// the times of the log entries.
	Memory = 24 * time.Hour
)

// State holds all replicated data as of one log index. It is immutable: Apply returns a new State
// that shares almost all of its structure with the old one. Its methods are safe for concurrent
// use, and their results must not be modified. As an exception, a State returned by Batch.Apply is
// valid only until the next call of Batch.Apply.
//
// A new table is a field here and an entry in commit. Unless it is an index of other tables, it also
// needs an entry in snapshotSections.
type State struct {
	index   record.Index
	at      time.Time
	leaseAt time.Time
	level   Level // 0 means LevelFirst
	nextID  record.MitigationID

	inv inventory.Inventory

	// These fields are derived from the documents. The two caches are filled on first use, and are
	// reset when a document on which they depend changes.
	policyCache      *compiledPolicies // see CompilePolicies
	speakerInventory *speakerInventory // inventory data for Wanted
	// pricedProfiles lists the router profiles for which table entries are counted, sorted by name.
	pricedProfiles []*profile.Profile

	mitigations table.Table[*keyedMitigation] // all mitigations, by ID
	active      table.Table[*keyedMitigation] // Active and Ending ones, by ID
	ended       table.Table[*keyedMitigation] // by index of the end, then ID
	// endedWithoutNotices holds the ended mitigations that have no queued notice. It uses the same
	// keys as the table in the field ended.
	endedWithoutNotices table.Table[*keyedMitigation]
	byCustomer          table.Table[*keyedMitigation] // active ones, by customer, then ID
	// byExpiry holds the active and pending mitigations, keyed by Mitigation.Due and then by ID.
	byExpiry              table.Table[*keyedMitigation]
	activeCountByCustomer table.Table[int]              // keyed by customer ID
	activeCountByPolicy   table.Table[int]              // keyed by policy name
	byDestination         destinationIndex              // active ones, by destination prefix
	pending               table.Table[*keyedMitigation] // mitigations in phase Pending, by ID
	// awaiting holds the mitigations that have an operation awaiting approval, by ID.
	awaiting table.Table[*keyedMitigation]
	// unapproved holds the mitigations that bypassed an approval and have not ended, by ID.
	unapproved     table.Table[*keyedMitigation]
	notices        table.Table[*record.Waiting]  // by customer, due time, ID and kind
	partlyEnforced table.Table[*keyedMitigation] // active ones weakened by an overlap, by ID
	diversions     table.Table[*keyedMitigation] // active ones with a scrubber, by ID
	// mailFailed holds the mitigations that have not ended and for which a mail to the customer
	// failed, by ID.
	mailFailed table.Table[*keyedMitigation]

	routes       table.Table[*route] // by route key
	routeChanges routeChangeLog      // keys of recently changed routes
	// groupRoutes counts routes by kind, family and router group. It excludes the routes that go to
	// all groups.
	groupRoutes table.Table[int]
	// allRoutes counts the routes that go to all groups, by kind and family.
	allRoutes [wanted.Upstream + 1][flowspec.IPv6 + 1]int
	// entries counts the router table entries that the rules use, by profile, family and router
	// group. It covers the profiles in pricedProfiles.
	entries table.Table[int]

	attacks       table.Table[*record.Attack] // by source and attack ID
	attacksByTime table.Table[*record.Attack] // all attacks, by time of last change
	endedByTime   table.Table[*record.Attack] // ended attacks, by time of last change
	// unansweredByTime holds the attacks for which no action was taken, by time of last change.
	unansweredByTime table.Table[*record.Attack]
	unansweredCounts table.Table[int]   // unanswered attacks per source
	attacksByTarget  attackTargetIndex  // ongoing attacks, by target prefix
	neededAttacks    neededAttacksCache // a cache; not in snapshots

	startRates        startRates  // recent starts and escalations
	usage             budgetUsage // budget usage of active mitigations
	freeze            *record.Freeze
	quarantines       table.Table[*record.Quarantine] // by detector name
	tokens            table.Table[*record.Token]      // by name
	tokensByEnd       table.Table[*record.Token]      // by ForgottenAt, then name
	members           table.Table[*record.Member]     // by name, including removed members
	quarantinedRules  table.Table[*QuarantinedRule]   // by router, then key
	signInRevocations table.Table[*RevokeSignIns]     // by user name

	scrubbers           table.Table[*record.ScrubberStatus] // by name
	revokedCertificates table.Table[*RevokeCertificate]     // by identity, then serial number
	exceptions          table.Table[*PutException]          // see Exception.key

	mailedAlerts table.Table[*PutMailedAlert] // by fingerprint and address

	providerRequests table.Table[*PutProviderRequest] // by upstream, then number

	qualifications   table.Table[*PutQualification] // by router
	qualificationRun *record.QualificationRun

	modes            table.Table[*PutDetectionMode]    // by document
	legacyConfidence table.Table[*PutLegacyConfidence] // by document

	canaries table.Table[*keyedMitigation] // mitigations in a canary trial, by ID

	offloaded table.Table[*keyedMitigation] // announced ones with Offloads, by ID
	audit     auditTrail

	ledger        links.Ledger               // usage history of link addresses
	linkPlans     table.Table[*links.Plan]   // by customer
	linkBlocks    table.Table[*links.Block]  // by name
	letters       table.Table[*links.Letter] // by customer, day, kind and address
	queuedLetters table.Table[*links.Letter] // unsent letters, with the same keys

	results       table.Table[*Result] // by request ID
	resultsByTime table.Table[*Result]

	nextApprovalID record.ApprovalID
	requests       table.Table[*record.PendingRequest] // by ID
	openRequests   table.Table[*record.PendingRequest] // by expiry time, then ID
	closedRequests table.Table[*record.PendingRequest] // by index of last change, then ID
}

// keyedMitigation is a mitigation together with the keys of its routes, which are cached because
// they are expensive to compute.
type keyedMitigation struct {
	*record.Mitigation
	keys []flowspec.Key
}

// compiledPolicies is the cache of CompilePolicies.
type compiledPolicies struct {
	once  sync.Once
	value any
}

// CompilePolicies returns the result of calling compile on the policies of s. States with the same
// policies share the result, so it must not be modified. Only the result type of the first caller
// is cached; any other type is compiled on each call.
func CompilePolicies[T any](s *State, compile func(iter.Seq[*inventory.Policy]) T) T {
	cache := s.policyCache
	cache.once.Do(func() { cache.value = compile(s.Policies()) })
	if value, ok := cache.value.(T); ok {
		return value
	}
	return compile(s.Policies())
}

// NewState returns the empty State at index 0, from which a new cluster starts.
func NewState() *State {
	return &State{
		nextID:           1,
		inv:              inventory.New(),
		policyCache:      &compiledPolicies{},
		speakerInventory: &speakerInventory{},
		startRates:       newStartRates(),
		ledger:           links.New(),
		nextApprovalID:   1,
	}
}

// Apply returns the State that results from applying the changes cs of entry e. It does not modify
// s. Several calls with the same index apply the items of one batch. A lower index than that of s
// is an error, and an earlier time is replaced by the time of s.
//
// An error means that the entry is invalid or requires a newer version of this program. In that
// case Apply returns s itself, and the caller must stop applying entries. Apply never panics.
func (s *State) Apply(e Entry, cs []Change) (*State, error) { return s.apply(e, cs, nil) }

// apply is like Apply, but modifies the table nodes that belong to the argument owner in place (see
// Batch). The tables of s may then change as well, so after the first change apply may read only
// the inventory of s.
func (s *State) apply(e Entry, cs []Change, owner *table.Stamp) (next *State, err error) {
	// A panic would crash every node that applies this entry, so it is converted to an error.
	defer func() {
		if r := recover(); r != nil {
			next, err = s, fmt.Errorf("cannot apply entry %d: %w: %v", e.Index, ErrBadChange, r)
		}
	}()
	if e.Index == 0 || e.Index < s.index {
		return s, fmt.Errorf("cannot apply entry %d after entry %d: %w", e.Index, s.index, ErrOrder)
	}
	n := *s
	n.setBatchOwner(owner)
	n.routeChanges = s.routeChanges.logForNextState(e.Index > s.index)
	n.index = e.Index
	if e.At.After(n.at) {
		n.at = e.At
	}
	precomputed := e.Precomputed.coveredChangeCount(s, cs)
	if precomputed > 0 {
		n.inv = e.Precomputed.after.inv
		n.policyCache = e.Precomputed.after.policyCache
		n.speakerInventory = e.Precomputed.after.speakerInventory
	}
	if countTouchedPrefixes(cs[precomputed:]) >= space.BulkPrefixes {
		n.inv.Own()
	}
	routersChanged, moved := false, false
	for i, c := range cs {
		ref := ChangedRouter(c)
		before := n.routerByRef(ref)
		if i < precomputed {
			before = s.routerByRef(ref)
		} else if err := n.applyChange(c, e); err != nil {
			return s, fmt.Errorf("cannot apply change %d of entry %d: %w", i, e.Index, err)
		}
		if ref.Name != "" {
			n.invalidateQualification(ref.Name)
		}
		n.pruneDetectionRecords(s, c)
		routersChanged = routersChanged || AffectsRouters(c)
		moved = moved || routerAddedRemovedOrMoved(before, n.routerByRef(ref))
	}
	servicesChanged := n.speakerInventory != s.speakerInventory && !wanted.SameServices(s.upstreamServices(), n.upstreamServices())
	if moved || servicesChanged { // This scans every route, so it runs once for all changes.
		n.refreshRouteMEDs(moved)
	}
	if routersChanged {
		n.recountTableEntries()
	}
	n.appendAuditRecord(e, cs)
	n.prune()
	n.commit()
	return &n, nil
}

// countTouchedPrefixes estimates how many inventory prefixes the changes add or remove.
func countTouchedPrefixes(cs []Change) int {
	sum := 0
	for _, c := range cs {
		switch c := c.(type) {
		case *PutDocument:
			if c != nil {
				sum += documentPrefixCount(c.Document)
			}
		case *DeleteDocument:
			sum++
		}
	}
	return sum
}

func documentPrefixCount(doc inventory.Document) int {
	switch d := doc.(type) {
	case *inventory.Customer:
		if d != nil {
			return len(d.Official) + len(d.Links)
		}
	case *inventory.ProtectedBlock:
		if d != nil {
			return len(d.Prefixes)
		}
	}
	return 0
}

// commit ends the in-place changes of each table of s, once all changes have been applied.
func (s *State) commit() {
	s.setBatchOwner(nil) // This commits the tables that are listed there.
	for _, t := range []interface{ Commit() }{
		&s.inv,
		&s.activeCountByPolicy, &s.pending, &s.awaiting, &s.unapproved, &s.partlyEnforced, &s.diversions, &s.mailFailed, &s.canaries, &s.offloaded,
		&s.groupRoutes, &s.entries,
		&s.unansweredCounts, &s.startRates.minute.counts, &s.startRates.hour.counts,
		&s.quarantines, &s.tokens, &s.tokensByEnd, &s.members, &s.quarantinedRules, &s.signInRevocations, &s.revokedCertificates,
		&s.scrubbers, &s.exceptions, &s.mailedAlerts, &s.qualifications, &s.modes, &s.legacyConfidence, &s.providerRequests,
		&s.ledger, &s.linkPlans, &s.linkBlocks, &s.letters, &s.queuedLetters,
		&s.results, &s.resultsByTime, &s.requests, &s.openRequests, &s.closedRequests,
	} {
		t.Commit()
	}
}

func (s *State) putResult(r *Result) {
	k := []byte(r.RequestID)
	if old, ok := s.results.Get(k); ok {
		s.removeResult(old)
	}
	s.results.Set(k, r)
	s.resultsByTime.Set(append(table.AppendTime(nil, r.At), k...), r)
}

func (s *State) removeResult(r *Result) {
	s.results.Remove([]byte(r.RequestID))
	s.resultsByTime.Remove(append(table.AppendTime(nil, r.At), r.RequestID...))
}
