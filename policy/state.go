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
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// What a State remembers of things past. The bounds are applied inside Apply, so every node forgets the same.
const (
	MaxOver    = 10_000         // mitigations that are over; the longest over go first. As many more are kept while a notice of them waits.
	MaxAttacks = 100_000        // attacks, ended or not; the longest unchanged go first, but for those whose mitigation runs
	pruneWalk  = 1_000          // how many that are still needed are passed over at most
	MaxResults = 10_000         // answers to writes; the oldest go first
	Memory     = 24 * time.Hour // of entry time: for ended attacks and for answers to writes
)

// State is everything that is replicated, at one index of the log. It is immutable: Apply makes a new one that
// shares almost all of its structure with the old one. All methods may be called from any goroutine; nothing that
// they return may be changed. The States inside a Batch are the exception: each is valid until the next item.
type State struct {
	index   Index
	at      time.Time
	leaseAt time.Time
	level   Level // 0: the first
	nextID  MitigationID

	inv inventory.Inventory

	// What is made of the documents, when first asked for; begun anew when one changes that it is made of.
	choices *compiledPolicies  // of the policies
	border  *border            // what Wanted tells the speaker of the inventory
	priced  []*profile.Profile // the profiles whose entries are counted, by name

	mitigations table.Table[*keyedMitigation] // by id
	active      table.Table[*keyedMitigation] // by id
	over        table.Table[*keyedMitigation] // by index of the end, then id
	overTold    table.Table[*keyedMitigation] // those of over of which no notice waits, by the same
	byCustomer  table.Table[*keyedMitigation] // active ones, by customer, then id
	byExpiry    table.Table[*keyedMitigation] // active and pending ones, by when they are due, then id
	ofCustomer  table.Table[int]              // number of active ones, by customer
	ofPolicy    table.Table[int]              // number of active ones that policies started, by policy
	pieces      pieces                        // active ones, by what they act on
	pending     table.Table[*keyedMitigation] // those that await approval, by id
	awaiting    table.Table[*keyedMitigation] // those of which something awaits approval, by id
	unapproved  table.Table[*keyedMitigation] // those, not over, that went past an approval, by id
	notices     table.Table[*Waiting]         // by customer, then when they are due, then id and kind
	partial     table.Table[*keyedMitigation] // active ones with a shortfall, by id
	diversions  table.Table[*keyedMitigation] // active ones that use a scrubber, by id
	untold      table.Table[*keyedMitigation] // those, not over, of which somebody could not be told, by id

	routes      table.Table[*route]                         // by key
	rerouted    rerouted                                    // the routes that are others than in the State before
	groupRoutes table.Table[int]                            // number of routes by kind, family and router group, without those that all groups hear
	allRoutes   [wanted.Upstream + 1][flowspec.IPv6 + 1]int // number of routes that all groups hear, by kind and family
	entries     table.Table[int]                            // price of the rules by profile and router group, for the profiles that are counted

	attacks          table.Table[*Attack] // by source and attack id
	attacksByTime    table.Table[*Attack] // all, by time of the last change
	endedByTime      table.Table[*Attack] // the ended ones, by time of the last change
	unansweredByTime table.Table[*Attack] // those that nothing was done about, by time of the last change
	unanswered       table.Table[int]     // number of those, by source
	attackSpace      attackSpace          // those that are not over, by target
	neededAttacks    neededAttacks        // a cache; not in snapshots

	pace             pace  // what policies did lately
	usage            usage // of the budgets
	freeze           *Freeze
	quarantines      table.Table[*Quarantine]      // by source
	tokens           table.Table[*Token]           // by name
	tokensByEnd      table.Table[*Token]           // by when they are forgotten, then name
	members          table.Table[*Member]          // by name, those that were removed too
	quarantinedRules table.Table[*QuarantinedRule] // by router, then key
	signIns          table.Table[*RevokeSignIns]   // whose sign-ins were revoked, by name

	scrubbers   table.Table[*ScrubberStatus]    // by name
	revocations table.Table[*RevokeCertificate] // by identity, then serial number
	exceptions  table.Table[*PutException]      // see Exception.key

	mailedAlerts table.Table[*PutMailedAlert] // by fingerprint and address

	qualifications table.Table[*PutQualification] // by router
	qualifying     *QualificationRun

	modes            table.Table[*PutDetectionMode]    // by document
	legacyConfidence table.Table[*PutLegacyConfidence] // by document

	canaries table.Table[*keyedMitigation] // mitigations whose rules are with one router only, by id

	offloaded table.Table[*keyedMitigation] // announced mitigations with Offloads, by id
	audit     auditTrail

	ledger        links.Ledger               // of links
	linkPlans     table.Table[*links.Plan]   // by customer
	linkBlocks    table.Table[*links.Block]  // by name
	letters       table.Table[*links.Letter] // by customer, then day, kind and address
	queuedLetters table.Table[*links.Letter] // those that wait to be sent, by the same

	results       table.Table[*Result] // by request id
	resultsByTime table.Table[*Result]

	nextOrder    ApprovalID
	orders       table.Table[*PendingRequest] // by id
	openOrders   table.Table[*PendingRequest] // those that await a second person, by when they lapse, then id
	closedOrders table.Table[*PendingRequest] // the others, by index of the last change, then id
}

// keyedMitigation is a mitigation with the keys of its rules, which are not cheap to make.
type keyedMitigation struct {
	*Mitigation
	keys []flowspec.Key
}

// compiledPolicies is the cache of CompilePolicies.
type compiledPolicies struct {
	once  sync.Once
	value any
}

// CompilePolicies returns what compile makes of the policies of s. States with the same policies share the result, so it must
// never be changed. One result is cached: that of the first caller's type. Any other type is compiled at each call.
func CompilePolicies[T any](s *State, compile func(iter.Seq[*inventory.Policy]) T) T {
	cache := s.choices
	cache.once.Do(func() { cache.value = compile(s.Policies()) })
	if value, ok := cache.value.(T); ok {
		return value
	}
	return compile(s.Policies())
}

// NewState returns an empty State at index 0: what a cluster starts from.
func NewState() *State {
	return &State{
		nextID:           1,
		inv:              inventory.New(),
		choices:          &compiledPolicies{},
		border:           &border{},
		mitigations:      table.New[*keyedMitigation](),
		active:           table.New[*keyedMitigation](),
		over:             table.New[*keyedMitigation](),
		byCustomer:       table.New[*keyedMitigation](),
		byExpiry:         table.New[*keyedMitigation](),
		ofCustomer:       table.New[int](),
		ofPolicy:         table.New[int](),
		routes:           table.New[*route](),
		groupRoutes:      table.New[int](),
		entries:          table.New[int](),
		attacks:          table.New[*Attack](),
		attacksByTime:    table.New[*Attack](),
		endedByTime:      table.New[*Attack](),
		unansweredByTime: table.New[*Attack](),
		unanswered:       table.New[int](),
		pace:             newPace(),
		usage:            newUsage(),
		quarantines:      table.New[*Quarantine](),
		tokens:           table.New[*Token](),
		tokensByEnd:      table.New[*Token](),
		members:          table.New[*Member](),
		quarantinedRules: table.New[*QuarantinedRule](),
		signIns:          table.New[*RevokeSignIns](),
		revocations:      table.New[*RevokeCertificate](),
		exceptions:       table.New[*PutException](),
		offloaded:        table.New[*keyedMitigation](),
		canaries:         table.New[*keyedMitigation](),
		ledger:           links.New(),
		linkPlans:        table.New[*links.Plan](),
		linkBlocks:       table.New[*links.Block](),
		letters:          table.New[*links.Letter](),
		queuedLetters:    table.New[*links.Letter](),
		results:          table.New[*Result](),
		resultsByTime:    table.New[*Result](),
		pending:          table.New[*keyedMitigation](),
		awaiting:         table.New[*keyedMitigation](),
		unapproved:       table.New[*keyedMitigation](),
		notices:          table.New[*Waiting](),
		partial:          table.New[*keyedMitigation](),
		diversions:       table.New[*keyedMitigation](),
		scrubbers:        table.New[*ScrubberStatus](),
		untold:           table.New[*keyedMitigation](),
		nextOrder:        1,
		orders:           table.New[*PendingRequest](),
		openOrders:       table.New[*PendingRequest](),
		closedOrders:     table.New[*PendingRequest](),
	}
}

// Apply returns the State after the changes of the entry e; s stays as it is. Several calls with the same index are
// the items of one batch; an index that goes back is an error. A time that goes back is taken as the time before.
//
// An error means that the entry cannot be what any version of Decide made, or that it needs a later version of this
// program; then s itself is returned and the caller must stop applying. Apply never panics.
func (s *State) Apply(e Entry, cs []Change) (*State, error) { return s.apply(e, cs, nil) }

// apply is like Apply, but changes the table nodes of owner in place; see Batch. After the first change it may read only the inventory of s.
func (s *State) apply(e Entry, cs []Change, owner *table.Stamp) (next *State, err error) {
	// A panic would be replicated to all nodes, so a mistake of ours becomes an error here too.
	defer func() {
		if r := recover(); r != nil {
			next, err = s, fmt.Errorf("cannot apply entry %d: %w: %v", e.Index, ErrBadChange, r)
		}
	}()
	if e.Index == 0 || e.Index < s.index {
		return s, fmt.Errorf("cannot apply entry %d after entry %d: %w", e.Index, s.index, ErrOrder)
	}
	n := *s
	n.resume(owner)
	n.rerouted = s.rerouted.next(e.Index > s.index)
	n.index = e.Index
	if e.At.After(n.at) {
		n.at = e.At
	}
	tried := e.Precomputed.first(s, cs)
	if tried > 0 {
		n.inv = e.Precomputed.after.inv
		n.choices = e.Precomputed.after.choices
		n.border = e.Precomputed.after.border
	}
	if weigh(cs[tried:]) >= space.BulkPrefixes {
		n.inv.Own()
	}
	routers, moved := false, false
	for i, c := range cs {
		ref := ChangedRouter(c)
		before := n.router(ref)
		if i < tried {
			before = s.router(ref)
		} else if err := n.change(c, e); err != nil {
			return s, fmt.Errorf("cannot apply change %d of entry %d: %w", i, e.Index, err)
		}
		if ref.Name != "" {
			n.routerChanged(ref.Name)
		}
		n.pruneDetectionRecords(s, c)
		routers = routers || AffectsRouters(c)
		moved = moved || hearsOthers(before, n.router(ref))
	}
	asks := n.border != s.border && !wanted.SameServices(s.services(), n.services())
	if moved || asks { // once for all routers: each of the two looks at every rule
		n.renewFence(moved)
	}
	if routers {
		n.reprice()
	}
	n.noteAudit(e, cs)
	n.prune()
	n.commit()
	return &n, nil
}

// weigh estimates how many prefixes the changes touch.
func weigh(cs []Change) int {
	sum := 0
	for _, c := range cs {
		switch c := c.(type) {
		case *PutDocument:
			if c != nil {
				sum += prefixes(c.Document)
			}
		case *DeleteDocument:
			sum++
		}
	}
	return sum
}

func prefixes(doc inventory.Document) int {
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

func (s *State) commit() {
	s.inv.Commit()
	s.mitigations.Commit()
	s.active.Commit()
	s.over.Commit()
	s.overTold.Commit()
	s.byCustomer.Commit()
	s.byExpiry.Commit()
	s.ofCustomer.Commit()
	s.ofPolicy.Commit()
	s.pieces.Commit()
	s.routes.Commit()
	s.groupRoutes.Commit()
	s.entries.Commit()
	s.attacks.Commit()
	s.tokens.Commit()
	s.tokensByEnd.Commit()
	s.members.Commit()
	s.quarantinedRules.Commit()
	s.signIns.Commit()
	s.revocations.Commit()
	s.ledger.Commit()
	s.linkPlans.Commit()
	s.linkBlocks.Commit()
	s.letters.Commit()
	s.queuedLetters.Commit()
	s.canaries.Commit()
	s.offloaded.Commit()
	s.attacksByTime.Commit()
	s.endedByTime.Commit()
	s.pace.commit()
	s.usage.counts.Commit()
	s.quarantines.Commit()
	s.unansweredByTime.Commit()
	s.unanswered.Commit()
	s.attackSpace.Commit()
	s.results.Commit()
	s.resultsByTime.Commit()
	s.pending.Commit()
	s.awaiting.Commit()
	s.unapproved.Commit()
	s.notices.Commit()
	s.untold.Commit()
	s.partial.Commit()
	s.diversions.Commit()
	s.scrubbers.Commit()
	s.exceptions.Commit()
	s.mailedAlerts.Commit()
	s.qualifications.Commit()
	s.modes.Commit()
	s.legacyConfidence.Commit()
	s.orders.Commit()
	s.openOrders.Commit()
	s.closedOrders.Commit()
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
