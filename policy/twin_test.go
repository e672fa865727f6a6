package policy

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// twin is a simple reference implementation of State. It uses plain maps and answers every query by
// scanning them.
type twin struct {
	index       record.Index
	at, leaseAt time.Time
	nextID      record.MitigationID
	documents   map[inventory.DocumentRef]inventory.Document
	mitigations map[record.MitigationID]*record.Mitigation
	attacks     map[[2]string]record.Attack
	results     map[RequestID]Result
	routes      map[flowspec.Key]twinRoute
	orders      map[record.ApprovalID]record.PendingRequest
}

type twinRoute struct {
	kind           wanted.Kind
	rule           flowspec.Rule
	owners         []record.MitigationID
	groups         []string
	changed        record.Index
	urgency        uint32
	expires        time.Time
	claims         []claim
	actionsByGroup map[string]string // the key "" stands for any group that no mitigation names
}

// claim is one mitigation's rule for a key.
type claim struct {
	m    *record.Mitigation
	rule flowspec.Rule
}

func (c claim) appliesTo(group string) bool {
	return len(c.m.Groups) == 0 || slices.Contains(c.m.Groups, group)
}

func newTwin() *twin {
	return &twin{
		nextID:      1,
		documents:   map[inventory.DocumentRef]inventory.Document{},
		mitigations: map[record.MitigationID]*record.Mitigation{},
		attacks:     map[[2]string]record.Attack{},
		results:     map[RequestID]Result{},
		routes:      map[flowspec.Key]twinRoute{},
		orders:      map[record.ApprovalID]record.PendingRequest{},
	}
}

func (w *twin) apply(e Entry, cs []Change) {
	w.index = e.Index
	if e.At.After(w.at) {
		w.at = e.At
	}
	for _, c := range cs {
		switch c := c.(type) {
		case *PutDocument:
			w.markRouterMove(w.documents[c.Document.Ref()], c.Document)
			w.documents[c.Document.Ref()] = c.Document
		case *DeleteDocument:
			w.markRouterMove(w.documents[c.Ref], nil)
			delete(w.documents, c.Ref)
		case *PutMitigation:
			m := *c.Mitigation
			m.Changed = e.Index
			w.mitigations[m.ID] = &m
			w.nextID = max(w.nextID, m.ID+1)
		case *EndMitigation:
			m := *w.mitigations[c.ID]
			m.Phase, m.Changed = record.Over, e.Index
			m.End, m.EndedAt, m.EndedBy, m.EndNote = c.Cause, w.at, cmp.Or(c.By, e.By), cmp.Or(c.Note, e.Reason)
			w.mitigations[c.ID] = &m
		case *PutAttack:
			a := c.Attack
			a.At = w.at
			w.attacks[[2]string{a.Source, a.AttackID}] = a
		case *PutResult:
			r := c.Result
			r.Index, r.At = e.Index, w.at
			w.results[r.RequestID] = r
		case *PutOrder:
			o := c.Order
			o.Changed = e.Index
			w.orders[o.ID] = o
		case *PutLease:
			w.leaseAt = w.at
		}
		w.recomputeRoutes()
	}
	old := func(t time.Time) bool { return w.at.Sub(t) > 24*time.Hour }
	maps.DeleteFunc(w.attacks, func(_ [2]string, a record.Attack) bool { return a.Ended && old(a.At) })
	maps.DeleteFunc(w.attacks, func(_ [2]string, a record.Attack) bool { return a.Unanswered && w.at.Sub(a.At) >= 10*time.Minute })
	maps.DeleteFunc(w.results, func(_ RequestID, r Result) bool { return old(r.At) })
}

// markRouterMove updates Changed for all routes whose action differs between groups, if a router
// was added, removed, or changed its group, address or port.
func (w *twin) markRouterMove(before, now inventory.Document) {
	place := func(d inventory.Document) string {
		if r, ok := d.(*inventory.Router); ok {
			return fmt.Sprint(r.Name, r.Group, r.Address, r.Port)
		}
		return ""
	}
	if place(before) == place(now) {
		return
	}
	for k, r := range w.routes {
		if len(slices.Compact(slices.Sorted(maps.Values(r.actionsByGroup)))) > 1 {
			r.changed = w.index
			w.routes[k] = r
		}
	}
}

// recomputeRoutes rebuilds all routes, and keeps Changed for those whose actions are the same for
// every group.
func (w *twin) recomputeRoutes() {
	claims := map[flowspec.Key][]claim{}
	kinds := map[flowspec.Key]wanted.Kind{}
	for m := range w.all(record.Active) {
		for _, r := range m.Rules {
			k, kind := r.Match.Key(), wanted.FlowSpec
			if m.Action.Kind == attack.RTBH {
				dst, _ := r.Match.Destination()
				k, kind = wanted.RTBHKey(dst), wanted.RTBH
			}
			kinds[k] = kind
			if !slices.ContainsFunc(claims[k], func(c claim) bool { return c.m == m }) {
				claims[k] = append(claims[k], claim{m, r})
			}
		}
	}
	next := map[flowspec.Key]twinRoute{}
	for k, cs := range claims {
		slices.SortFunc(cs, func(a, b claim) int {
			ra, rb := math.Inf(1), math.Inf(1)
			if isRate(a.m.Action) && len(a.rule.Actions) > 0 {
				ra = float64(a.rule.Actions[0].Rate)
			}
			if isRate(b.m.Action) && len(b.rule.Actions) > 0 {
				rb = float64(b.rule.Actions[0].Rate)
			}
			return cmp.Or(int(b.m.Origin)-int(a.m.Origin), severityOf(b.m.Action)-severityOf(a.m.Action), cmp.Compare(ra, rb), cmp.Compare(a.m.ID, b.m.ID))
		})
		r := twinRoute{kind: kinds[k], rule: cs[0].rule, changed: w.index, urgency: record.Claim{Mitigation: cs[0].m}.Urgency()}
		everywhere := false
		for _, c := range cs {
			r.owners = append(r.owners, c.m.ID)
			r.groups = append(r.groups, c.m.Groups...)
			everywhere = everywhere || len(c.m.Groups) == 0
			if c.m.Expires.After(r.expires) {
				r.expires = c.m.Expires
			}
		}
		slices.Sort(r.groups)
		r.groups = slices.Compact(r.groups)
		if everywhere {
			r.groups = nil
		}
		r.claims, r.actionsByGroup = cs, map[string]string{}
		for _, g := range []string{"", "edge", "transit", "none"} {
			for _, c := range cs {
				if _, known := r.actionsByGroup[g]; !known && c.appliesTo(g) {
					r.actionsByGroup[g] = fmt.Sprintf("%#v", c.rule.Actions)
				}
			}
		}
		if o, ok := w.routes[k]; ok && maps.Equal(o.actionsByGroup, r.actionsByGroup) {
			r.changed = o.changed
		}
		next[k] = r
	}
	w.routes = next
}

// severityOf returns the rank of an action in the order of severity that attack.Action documents.
func severityOf(a attack.Action) int {
	return slices.Index([]string{"copy", "mark", "packets", "bytes", "discard", "redirect to address", "redirect to VRF", "blackhole"}, map[attack.ActionKind]string{
		attack.Mark: "mark", attack.RateLimitPackets: "packets", attack.RateLimit: "bytes", attack.Discard: "discard", attack.Redirect: "redirect to VRF", attack.RTBH: "blackhole",
		attack.RedirectIP: map[bool]string{true: "copy", false: "redirect to address"}[a.Copy],
	}[a.Kind])
}

func isRate(a attack.Action) bool {
	return a.Kind == attack.RateLimit || a.Kind == attack.RateLimitPackets || a.Kind == attack.Discard
}

// dueOf returns the earliest deadline of a mitigation: its approval timeout, the end of its
// hold-down time, or its expiry.
func dueOf(m *record.Mitigation) time.Time {
	if m.Awaits.Kind != "" && m.Awaits.Until.Before(m.Expires) && (m.Phase != record.Ending || m.Awaits.Until.Before(m.EndsAt)) {
		return m.Awaits.Until
	}
	if m.Phase == record.Ending && m.EndsAt.Before(m.Expires) {
		return m.EndsAt
	}
	return m.Expires
}

// all yields the mitigations in phase ph, ordered by ID. Phase 0 selects all, and Active includes
// Ending.
func (w *twin) all(ph record.Phase) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for _, id := range slices.Sorted(maps.Keys(w.mitigations)) {
			if m := w.mitigations[id]; (ph == 0 || m.Phase == ph || ph == record.Active && m.Phase == record.Ending) && !yield(m) {
				return
			}
		}
	}
}

func (w *twin) names(k inventory.DocumentKind) []string {
	var out []string
	for ref := range w.documents {
		if ref.Kind == k {
			out = append(out, ref.Name)
		}
	}
	slices.Sort(out)
	return out
}

func documentsOf[D inventory.Document](w *twin, k inventory.DocumentKind) []D {
	var out []D
	for _, n := range w.names(k) {
		out = append(out, w.documents[inventory.DocumentRef{Kind: k, Name: n}].(D))
	}
	return out
}

// prefixContains reports whether q contains p. It compares the bits itself, independently of netip.
func prefixContains(q, p netip.Prefix) bool {
	if q.Addr().Is4() != p.Addr().Is4() || q.Bits() > p.Bits() {
		return false
	}
	a, b := q.Addr().AsSlice(), p.Addr().AsSlice()
	for i := range q.Bits() {
		if a[i/8]>>(7-i%8)&1 != b[i/8]>>(7-i%8)&1 {
			return false
		}
	}
	return true
}

func (w *twin) owner(p netip.Prefix) (best netip.Prefix, who *inventory.Customer, ok bool) {
	for _, c := range documentsOf[*inventory.Customer](w, inventory.KindCustomer) {
		for _, q := range c.Official {
			if prefixContains(q, p) && (!ok || q.Bits() > best.Bits()) {
				best, who, ok = q, c, true
			}
		}
	}
	return best, who, ok
}

func (w *twin) protected(p netip.Prefix) []space.Exemption {
	all := inventory.BuiltInProtected()
	for _, c := range documentsOf[*inventory.Customer](w, inventory.KindCustomer) {
		for _, l := range c.Links {
			all = append(all, space.Exemption{Prefix: l.Prefix, Kind: space.ExemptLink, Name: string(c.ID)})
		}
	}
	for _, b := range documentsOf[*inventory.ProtectedBlock](w, inventory.KindProtectedBlock) {
		for _, q := range b.Prefixes {
			all = append(all, space.Exemption{Prefix: q, Kind: space.ExemptBlock, Name: b.Name})
		}
	}
	all = slices.DeleteFunc(all, func(e space.Exemption) bool { return !prefixContains(e.Prefix, p) && !prefixContains(p, e.Prefix) })
	order := map[space.ExemptionKind]int{space.ExemptLink: 1, space.ExemptBlock: 2, space.ExemptBuiltIn: 3}
	slices.SortFunc(all, func(a, b space.Exemption) int {
		return cmp.Or(a.Prefix.Compare(b.Prefix), order[a.Kind]-order[b.Kind], cmp.Compare(a.Name, b.Name))
	})
	return slices.Compact(all)
}

// comparer returns the cmp options for values that a State returns.
func comparer() gocmp.Options {
	return gocmp.Options{
		gocmp.Comparer(func(a, b netip.Prefix) bool { return a == b }),
		gocmp.Comparer(func(a, b netip.Addr) bool { return a == b }),
		cmpopts.EquateEmpty(),
	}
}

// assertEqual stops the test with a diff, labelled what, if got and want differ.
func assertEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if reflect.DeepEqual(got, want) { // stricter than the comparison below, and much faster
		return
	}
	if d := gocmp.Diff(want, got, comparer()); d != "" {
		t.Fatalf("%s (-want +got):\n%s", what, d)
	}
}

// checkAgainstTwin compares the results of the queries on s with those of the reference
// implementation w.
func checkAgainstTwin(t *testing.T, s *State, w *twin, r *rand.Rand) {
	t.Helper()
	assertEqual(t, "Index", s.Index(), w.index)
	assertEqual(t, "At", s.At(), w.at)
	assertEqual(t, "LeaseAt", s.LeaseAt(), w.leaseAt)
	assertEqual(t, "NextID", s.NextID(), w.nextID)
	agreeOnDocuments(t, s, w)
	agreeOnMitigations(t, s, w, r)
	agreeOnRoutes(t, s, w)
	for k, want := range w.attacks {
		got, _ := s.Attack(k[0], k[1])
		assertEqual(t, "Attack", got, want)
	}
	assertEqual(t, "number of attacks", s.attacks.N, len(w.attacks))
	agreeOnReports(t, s, w, r)
	assertEqual(t, "number of attacks by time", s.attacksByTime.N, len(w.attacks))
	for k, want := range w.results {
		got, _ := s.Result(k)
		assertEqual(t, "Result", got, want)
	}
	assertEqual(t, "number of results", s.results.N, len(w.results))
	assertEqual(t, "number of results by time", s.resultsByTime.N, len(w.results))
	for range 4 {
		agreeOnSpace(t, s, w, randomPrefix(r))
	}
}

// agreeOnReports compares the ongoing attacks that overlap random prefixes, and the counts of
// unanswered attacks.
func agreeOnReports(t *testing.T, s *State, w *twin, r *rand.Rand) {
	t.Helper()
	for _, p := range randomPrefixes(r, 3) {
		var got, want []string
		for _, a := range s.AttacksNear(p) {
			got = append(got, a.Source+" "+a.AttackID)
		}
		unanswered := map[string]int{}
		for _, a := range w.attacks {
			near := func(q netip.Prefix) bool { return prefixContains(q, p) || prefixContains(p, q) }
			if !a.Ended && slices.ContainsFunc(a.Targets, near) {
				want = append(want, a.Source+" "+a.AttackID)
			}
			if a.Unanswered {
				unanswered[a.Source]++
			}
		}
		slices.Sort(got)
		slices.Sort(want)
		assertEqual(t, fmt.Sprint("reported near ", p), got, want)
		for _, source := range []string{"detector/a", "detector/ab"} {
			n, _ := s.unansweredCounts.Get([]byte(source))
			assertEqual(t, "unanswered of "+source, n, unanswered[source])
		}
	}
}

func agreeOnDocuments(t *testing.T, s *State, w *twin) {
	t.Helper()
	for _, k := range inventory.AllDocumentKinds() {
		var got []string
		for d := range s.Documents(k) {
			got = append(got, d.Ref().Name)
			assertEqual(t, "Document", d, w.documents[d.Ref()])
			again, ok := s.Document(d.Ref())
			assertEqual(t, "Document found", ok, true)
			assertEqual(t, "Document again", again, d)
		}
		assertEqual(t, "Documents "+string(k), got, w.names(k))
	}
	assertEqual(t, "Customers", slices.Collect(s.Customers()), documentsOf[*inventory.Customer](w, inventory.KindCustomer))
	assertEqual(t, "Routers", slices.Collect(s.Routers()), documentsOf[*inventory.Router](w, inventory.KindRouter))
	policies := documentsOf[*inventory.Policy](w, inventory.KindPolicy)
	slices.SortStableFunc(policies, func(a, b *inventory.Policy) int { return b.Priority - a.Priority })
	assertEqual(t, "Policies", slices.Collect(s.Policies()), policies)
	sg, ok := w.documents[inventory.DocumentRef{Kind: inventory.KindSafeguards, Name: inventory.SafeguardsName}].(*inventory.Safeguards)
	if !ok {
		sg = inventory.DefaultSafeguards()
	}
	assertEqual(t, "Safeguards", s.Safeguards(), sg)
	links := 0
	for _, c := range documentsOf[*inventory.Customer](w, inventory.KindCustomer) {
		links += len(c.Links)
	}
	assertEqual(t, "LinkCount", s.LinkCount(), links)
}

func agreeOnMitigations(t *testing.T, s *State, w *twin, r *rand.Rand) {
	t.Helper()
	active := slices.Collect(w.all(record.Active))
	assertEqual(t, "Mitigations", slices.Collect(s.Mitigations()), slices.Collect(w.all(0)))
	assertEqual(t, "Active", slices.Collect(s.Active()), active)
	assertEqual(t, "ActiveCount", s.ActiveCount(), len(active))
	for i := range customers {
		id := customerID(i)
		of := slices.DeleteFunc(slices.Clone(active), func(m *record.Mitigation) bool { return m.Customer != id })
		assertEqual(t, "ActiveOf", slices.Collect(s.ActiveOf(id)), of)
		assertEqual(t, "ActiveCountOf", s.ActiveCountOf(id), len(of))
	}
	agreeOnDestinations(t, s, active, r)
	assertEqual(t, "Pending", slices.Collect(s.Pending()), slices.Collect(w.all(record.Pending)))
	assertEqual(t, "PendingCount", s.PendingCount(), len(slices.Collect(w.all(record.Pending))))
	active = slices.Collect(w.all(0)) // now including the pending ones
	active = slices.DeleteFunc(active, func(m *record.Mitigation) bool { return m.Phase == record.Over })
	assertEqual(t, "Awaiting", slices.Collect(s.Awaiting()), slices.DeleteFunc(slices.Clone(active), func(m *record.Mitigation) bool { return m.Awaits.Kind == "" }))
	assertEqual(t, "Unapproved", slices.Collect(s.Unapproved()), slices.DeleteFunc(slices.Clone(active), func(m *record.Mitigation) bool { return !m.BreakGlass() }))
	slices.SortStableFunc(active, func(a, b *record.Mitigation) int { return dueOf(a).Compare(dueOf(b)) })
	open := agreeOnOrders(t, s, w)
	first, ok := s.NextDue()
	assertEqual(t, "NextDue found", ok, len(active)+len(open) > 0)
	if ok {
		due := open
		if len(active) > 0 {
			due = append(due, dueOf(active[0]))
		}
		assertEqual(t, "NextDue", first, slices.MinFunc(due, time.Time.Compare))
	}
	if len(active) > 0 {
		middle := dueOf(active[len(active)/2])
		expired := slices.DeleteFunc(active, func(m *record.Mitigation) bool { return dueOf(m).After(middle) })
		assertEqual(t, "DueBy", slices.Collect(s.DueBy(middle)), expired)
	}
}

// agreeOnOrders compares the stored requests, and returns the timeouts of the pending ones.
func agreeOnOrders(t *testing.T, s *State, w *twin) []time.Time {
	t.Helper()
	var all []record.PendingRequest
	var open []time.Time
	for _, id := range slices.Sorted(maps.Keys(w.orders)) {
		o := w.orders[id]
		all = append(all, o)
		if o.Status == record.OrderPending {
			open = append(open, o.Until)
		}
	}
	var got []record.PendingRequest
	for o := range s.Orders() {
		got = append(got, *o)
	}
	assertEqual(t, "Orders", got, all)
	slices.SortFunc(open, time.Time.Compare)
	var due []time.Time
	for o := range s.OpenOrders() {
		due = append(due, o.Until)
	}
	assertEqual(t, "OpenOrders", due, open)
	return open
}

// agreeOnDestinations compares the active mitigations whose destinations contain or overlap random
// prefixes.
func agreeOnDestinations(t *testing.T, s *State, active []*record.Mitigation, r *rand.Rand) {
	t.Helper()
	ps := randomPrefixes(r, 1+r.IntN(3))
	for _, m := range active {
		if len(m.Cut.Pieces) > 0 && r.IntN(4) == 0 {
			ps = append(ps, m.Cut.Pieces[0])
		}
	}
	for i := range customers {
		id := customerID(i)
		having := func(meets func(piece, p netip.Prefix) bool, ps ...netip.Prefix) []*record.Mitigation {
			return slices.DeleteFunc(slices.Clone(active), func(m *record.Mitigation) bool {
				return m.Customer != id || !slices.ContainsFunc(m.Cut.Pieces, func(piece netip.Prefix) bool {
					return slices.ContainsFunc(ps, func(p netip.Prefix) bool { return meets(piece, p) })
				})
			})
		}
		overlap := func(piece, p netip.Prefix) bool { return prefixContains(piece, p) || prefixContains(p, piece) }
		assertEqual(t, fmt.Sprint("active around ", ps), slices.Collect(s.ActiveNear(id, ps, false)), having(prefixContains, ps...))
		assertEqual(t, fmt.Sprint("active overlapping ", ps), slices.Collect(s.ActiveNear(id, ps, true)), having(overlap, ps...))
	}
	distinct := map[netip.Prefix]bool{}
	for _, m := range active {
		for _, p := range m.Cut.Pieces {
			distinct[p] = true
		}
	}
	assertEqual(t, "number of prefixes in the destination index", s.byDestination.Len(), len(distinct))
}

func agreeOnRoutes(t *testing.T, s *State, w *twin) {
	t.Helper()
	keys := slices.Sorted(maps.Keys(w.routes))
	set := s.Wanted(WantedInput{
		Deadline:   func(m *record.Mitigation) wanted.Instant { return wanted.Instant(m.Expires.UnixNano()) },
		LeaseUntil: 77,
		Secret:     func(name string) (string, bool) { return "secret of " + name, true },
	}).Set
	assertEqual(t, "Revision", set.Revision, uint64(w.index))
	assertEqual(t, "LeaseUntil", set.LeaseUntil, wanted.Instant(77))
	assertEqual(t, "keys in order", slices.IsSortedFunc(set.Routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) }), true)
	var groups []string
	for _, d := range documentsOf[*inventory.Router](w, inventory.KindRouter) {
		groups = append(groups, d.Group)
	}
	slices.Sort(groups)
	groups = slices.Compact(groups)
	type audience struct {
		kind   wanted.Kind
		family flowspec.Family
		group  string
	}
	heard := map[audience]int{}
	i := 0
	for k, got := range s.Routes() {
		assertEqual(t, "key", k, keys[i])
		want := w.routes[k]
		assertEqual(t, "Route", got, &RouteState{want.kind, want.rule, want.owners, want.changed, want.groups, want.urgency, want.expires})
		again, _ := s.Route(k)
		assertEqual(t, "Route again", again, got)
		var routes []*wanted.Route
		for _, r := range set.Routes {
			if r.Key == k {
				routes = append(routes, r)
			}
		}
		assertEqual(t, "wanted routes", routes, want.wanted(k, groups))
		for _, g := range []string{"edge", "transit", "none"} {
			rule, hears := s.Heard(k, g)
			text, should := want.actionsByGroup[g]
			assertEqual(t, "Heard by "+g, hears, should)
			if hears {
				assertEqual(t, "actions received by "+g, fmt.Sprintf("%#v", rule.Actions), text)
			}
			if want.groups == nil || slices.Contains(want.groups, g) {
				heard[audience{want.kind, want.rule.Match.Family, g}]++
			}
		}
		i++
	}
	assertEqual(t, "number of routes", i, len(keys))
	for _, g := range []string{"edge", "transit", "none"} {
		for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
			for _, k := range []wanted.Kind{wanted.FlowSpec, wanted.RTBH} {
				assertEqual(t, fmt.Sprintf("RouteCount of %s %s for %s", f, k, g), s.RouteCount(k, f, g), heard[audience{k, f, g}])
			}
		}
	}
	agreeOnRouterCapacity(t, s, w)
	agreeOnSpeakerInventory(t, s, w, set)
}

// agreeOnRouterCapacity compares each router's usage and limits with a rule-by-rule count.
func agreeOnRouterCapacity(t *testing.T, s *State, w *twin) {
	t.Helper()
	for _, d := range documentsOf[*inventory.Router](w, inventory.KindRouter) {
		want := Room{RoutesStop: d.MaxPrefix * 8 / 10}
		prof, known := profile.Lookup(d.Profile)
		if known = known && d.Carries != wanted.RTBH; known {
			switch size := max(d.MaxEntries, prof.Limits.MaxEntries); {
			case d.MaxEntries > 0:
				want.EntriesStop = d.MaxEntries * 8 / 10
			default:
				want.EntriesStop = size * 8 / 10
			}
			if n := prof.Limits.MaxRules; n > 0 {
				want.RoutesStop = min(want.RoutesStop, n)
			}
		}
		for _, r := range w.routes {
			if (r.kind == wanted.RTBH) != (d.Carries == wanted.RTBH) || r.groups != nil && !slices.Contains(r.groups, d.Group) || !d.Speaks(r.rule.Match.Family) {
				continue
			}
			want.Routes++
			if want.EntriesStop > 0 {
				want.Entries += prof.Price(r.rule).Entries
			}
		}
		assertEqual(t, "Room of "+d.Name, s.Room(d), want)
	}
}

// wanted returns the routes that the speaker must receive for key k, given the existing router
// groups.
func (r twinRoute) wanted(k flowspec.Key, groups []string) []*wanted.Route {
	deadline := func(c claim) wanted.Instant { return wanted.Instant(c.m.Expires.UnixNano()) }
	base := wanted.Route{Kind: r.kind, Key: k, MED: math.MaxUint32 - uint32(r.changed)}
	if len(r.claims) == 1 {
		base.Rule, base.Urgency, base.NotAfter, base.Groups = r.rule, r.urgency, deadline(r.claims[0]), r.groups
		if r.groups == nil {
			base.Groups = groups
		}
		return []*wanted.Route{&base}
	}
	first := map[string]int{}
	for _, g := range groups {
		if i := slices.IndexFunc(r.claims, func(c claim) bool { return c.appliesTo(g) }); i >= 0 {
			first[g] = i
		}
	}
	var out []*wanted.Route
	for i, c := range r.claims {
		w := base
		w.Rule, w.Urgency, w.NotAfter = c.rule, record.Claim{Mitigation: c.m}.Urgency(), deadline(c)
		for _, g := range groups {
			if f, ok := first[g]; ok && f == i {
				w.Groups = append(w.Groups, g)
			}
		}
		if w.Groups == nil {
			continue
		}
		for _, o := range r.claims {
			if fmt.Sprintf("%#v", o.rule.Actions) == fmt.Sprintf("%#v", c.rule.Actions) && !slices.ContainsFunc(w.Groups, func(g string) bool { return !o.appliesTo(g) }) {
				w.NotAfter = max(w.NotAfter, deadline(o))
			}
		}
		out = append(out, &w)
	}
	return out
}

func agreeOnSpeakerInventory(t *testing.T, s *State, w *twin, set wanted.Set) {
	t.Helper()
	var protected, official []netip.Prefix
	for _, e := range append(w.protected(netip.MustParsePrefix("0.0.0.0/0")), w.protected(netip.MustParsePrefix("::/0"))...) {
		protected = append(protected, e.Prefix)
	}
	for _, c := range documentsOf[*inventory.Customer](w, inventory.KindCustomer) {
		official = append(official, c.Official...)
	}
	slices.SortFunc(official, netip.Prefix.Compare)
	assertEqual(t, "Protected", set.Protected, slices.Compact(protected))
	assertEqual(t, "Official", set.Official, space.Fewest(official))
	var routers []wanted.Router
	for _, d := range documentsOf[*inventory.Router](w, inventory.KindRouter) {
		n := wanted.Router{
			Name: d.Name, Address: d.Address, Port: d.Port, ASN: d.ASN, Group: d.Group, Carries: wanted.FlowSpec,
			MaxRoutes: s.Room(d).RoutesStop, RulesPerSecond: d.RulesPerSecond,
			IPv4: slices.Contains(d.Families, flowspec.IPv4), IPv6: slices.Contains(d.Families, flowspec.IPv6),
			TTLSecurity: d.TTLSecurity, Multihop: d.Multihop, HoldTime: d.HoldTime,
		}
		if d.Carries == wanted.RTBH { // the random routers have a next hop for IPv4 only
			n.Carries, n.DiscardIPv4, n.IPv6 = wanted.RTBH, d.DiscardIPv4, false
		}
		if d.PasswordSecret != "" {
			n.Password = "secret of " + d.PasswordSecret
		}
		routers = append(routers, n)
	}
	assertEqual(t, "Routers", set.Routers, routers)
	shortest := wanted.Lengths{IPv4: 32, IPv6: 128}
	for _, d := range documentsOf[*inventory.Safeguards](w, inventory.KindSafeguards) {
		if d.ShortestRTBHIPv4 != 0 {
			shortest.IPv4 = d.ShortestRTBHIPv4
		}
	}
	assertEqual(t, "ShortestRTBH", set.ShortestRTBH, shortest)
}

func agreeOnSpace(t *testing.T, s *State, w *twin, p netip.Prefix) {
	t.Helper()
	wp, wc, wok := w.owner(p)
	gp, gc, gok := s.Owner(p)
	assertEqual(t, fmt.Sprintf("Owner(%s) found", p), gok, wok)
	assertEqual(t, fmt.Sprintf("Owner(%s) prefix", p), gp, wp)
	assertEqual(t, fmt.Sprintf("Owner(%s) customer", p), gc, wc)
	assertEqual(t, fmt.Sprintf("ProtectedOverlapping(%s)", p), s.ProtectedOverlapping(p), w.protected(p))

	var got, want []string
	for q, id := range s.OfficialInside(p) {
		got = append(got, fmt.Sprint(q, id))
	}
	type rest struct {
		p  netip.Prefix
		id inventory.CustomerID
	}
	var inner []rest
	for _, c := range documentsOf[*inventory.Customer](w, inventory.KindCustomer) {
		for _, q := range c.Official {
			if prefixContains(p, q) {
				inner = append(inner, rest{q, c.ID})
			}
		}
	}
	slices.SortStableFunc(inner, func(a, b rest) int { return cmp.Or(a.p.Compare(b.p), cmp.Compare(a.id, b.id)) })
	for _, x := range inner {
		want = append(want, fmt.Sprint(x.p, x.id))
	}
	assertEqual(t, fmt.Sprintf("OfficialInside(%s)", p), got, want)

	a := p.Addr()
	host := netip.PrefixFrom(a, a.BitLen())
	l := inventory.Lookup{}
	l.Official, l.Customer, _ = w.owner(host)
	cover := slices.DeleteFunc(w.protected(host), func(e space.Exemption) bool { return !prefixContains(e.Prefix, host) })
	if len(cover) > 0 {
		longest := slices.MaxFunc(cover, func(a, b space.Exemption) int { return a.Prefix.Bits() - b.Prefix.Bits() })
		l.Protected, l.Protection = true, longest
	}
	assertEqual(t, fmt.Sprintf("Lookup(%s)", a), s.Lookup(a), l)
}

// checkUpstreamRoutes checks that every upstream route of s is justified by the twin's documents
// and mitigations, and returns the number of such routes.
func (w *twin) checkUpstreamRoutes(s *State, now time.Time) (n int, err error) {
	provides := func(service string) *inventory.Upstream {
		d, _ := w.documents[inventory.DocumentRef{Kind: inventory.KindUpstream, Name: record.ProviderOf(service)}].(*inventory.Upstream)
		return d
	}
	for m := range w.all(record.Active) {
		if gone := slices.IndexFunc(m.Action.Upstream(), func(service string) bool { return provides(service) == nil }); gone >= 0 && len(m.Rules) > 0 {
			return 0, fmt.Errorf("M%d requests blackholes from %s, but one of these upstreams does not exist", m.ID, m.Action.Upstreams)
		}
	}
	asked := map[string]map[netip.Prefix]bool{}
	in := WantedInput{Deadline: func(m *record.Mitigation) wanted.Instant { return wanted.Instant(m.Expires.UnixNano()) }}
	for _, route := range s.Wanted(in).Set.Routes {
		if route.Kind != wanted.Upstream {
			continue
		}
		n++
		dst, _ := route.Rule.Match.Destination()
		_, customer, official := w.owner(dst)
		if slices.ContainsFunc(route.Upstreams, func(service string) bool { return provides(service) != nil && len(provides(service).Diverts) > 0 }) {
			if err := w.checkDiversionRoute(route, dst); err != nil {
				return n, err
			}
		} else if !dst.IsSingleIP() || !official || len(w.protected(dst)) > 0 {
			return n, fmt.Errorf("%v get a blackhole for %s (official %v, protected by %v), want a single, official and unprotected address", route.Upstreams, dst, official, w.protected(dst))
		}
		for _, service := range route.Upstreams {
			d := provides(service)
			if d == nil || d.LongestIPv4 != 0 && d.LongestIPv4 < 32 {
				return n, fmt.Errorf("%s gets a blackhole for %s, but does not exist or accepts no host routes: %+v", service, dst, d)
			}
			for _, name := range route.Groups {
				if !slices.ContainsFunc(d.Routers, func(r inventory.UpstreamRouter) bool { return r.Router == name }) {
					return n, fmt.Errorf("%s gets a blackhole for %s through router %s, which is not connected to it", service, dst, name)
				}
			}
			end := now
			for m := range w.all(record.Active) {
				if m.Customer == customer.ID && slices.Contains(m.Action.Upstream(), service) && slices.Contains(m.Cut.Pieces, dst) && m.Expires.After(end) {
					end = m.Expires
				}
			}
			if until := time.Unix(0, int64(route.NotAfter)); until.After(end) || !until.After(now) {
				return n, fmt.Errorf("%s gets a blackhole for %s at %s until %s, want a future deadline no later than %s", service, dst, now, until, end)
			}
			if asked[d.Name] == nil {
				asked[d.Name] = map[netip.Prefix]bool{}
			}
			if asked[d.Name][dst] = true; d.MaxRoutes > 0 && len(asked[d.Name]) > d.MaxRoutes {
				return n, fmt.Errorf("%s gets blackholes for %d addresses, want at most %d", d.Name, len(asked[d.Name]), d.MaxRoutes)
			}
		}
	}
	return n, nil
}

// checkDiversionRoute returns an error unless the route to a scrubbing centre is for a listed prefix
// of one customer without protected space, was requested by a person as a diversion, and avoids every
// router that carries blackholes.
func (w *twin) checkDiversionRoute(route *wanted.Route, dst netip.Prefix) error {
	_, owner, official := w.owner(dst)
	if !official || len(w.protected(dst)) > 0 {
		return fmt.Errorf("%s is diverted (official %v, protected by %v), want an official and unprotected prefix", dst, official, w.protected(dst))
	}
	for _, doc := range w.documents {
		switch d := doc.(type) {
		case *inventory.Customer:
			if d.ID != owner.ID && slices.ContainsFunc(d.Official, func(p netip.Prefix) bool { return p.Bits() > dst.Bits() && p.Overlaps(dst) }) {
				return fmt.Errorf("%s is diverted, but contains a prefix of customer %s", dst, d.ID)
			}
		case *inventory.Upstream:
			if slices.Contains(route.Upstreams, d.Name) && !slices.Contains(d.Diverts, dst) {
				return fmt.Errorf("%s is diverted to %s, want one of %v", dst, d.Name, d.Diverts)
			}
			if len(d.Diverts) == 0 && slices.ContainsFunc(d.Routers, func(r inventory.UpstreamRouter) bool { return slices.Contains(route.Groups, r.Router) }) {
				return fmt.Errorf("%s is diverted through %v, which include a router with the blackholes of %s", dst, route.Groups, d.Name)
			}
		}
	}
	for m := range w.all(record.Active) {
		requestsRoute := slices.Contains(route.Upstreams, m.Action.Upstreams) && slices.Contains(m.Cut.Pieces, dst)
		if requestsRoute && (m.Origin != record.FromOperator || !m.Action.Divert) {
			return fmt.Errorf("M%d (%s, origin %v) diverts %s, want a manual diversion", m.ID, m.Action, m.Origin, dst)
		}
	}
	return nil
}
