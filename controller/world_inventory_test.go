package controller

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// inventoryModel is the simulation's own copy of the accepted documents, in plain maps and lists.
// The checks use it to find the owner of an address, instead of the engine's indexes.
type inventoryModel struct {
	docs       map[inventory.DocumentRef]inventory.Document
	epoch      int // counts accepted changes
	protected  []netip.Prefix
	officials  []official
	routers    []*inventory.Router
	policies   map[string]*inventory.Policy
	safeguards *inventory.Safeguards
}

type official struct {
	prefix netip.Prefix
	owner  inventory.CustomerID
}

func newInventoryModel() *inventoryModel {
	l := &inventoryModel{docs: map[inventory.DocumentRef]inventory.Document{}}
	l.reindex()
	return l
}

// accepted updates the model with the documents of a successful apply.
func (l *inventoryModel) accepted(r *decide.ApplyRequest) {
	if r.Prune {
		clear(l.docs)
	}
	for _, d := range r.Documents {
		l.docs[d.Ref()] = d
	}
	l.epoch++
	l.reindex()
}

// reindex rebuilds the derived lists from the documents.
func (l *inventoryModel) reindex() {
	l.protected = []netip.Prefix{
		pfx("0.0.0.0/8"), pfx("127.0.0.0/8"), pfx("169.254.0.0/16"), pfx("224.0.0.0/4"), pfx("255.255.255.255/32"),
		pfx("::/128"), pfx("::1/128"), pfx("fe80::/10"), pfx("ff00::/8"),
	}
	l.officials, l.routers, l.policies, l.safeguards = nil, nil, map[string]*inventory.Policy{}, inventory.DefaultSafeguards()
	for _, d := range l.all() {
		switch d := d.(type) {
		case *inventory.Customer:
			for _, p := range d.Official {
				l.officials = append(l.officials, official{p, d.ID})
			}
			for i := range d.Links {
				l.protected = append(l.protected, d.Links[i].Prefix)
			}
		case *inventory.ProtectedBlock:
			l.protected = append(l.protected, d.Prefixes...)
		case *inventory.Router:
			if !d.Provider {
				l.routers = append(l.routers, d)
			}
		case *inventory.Policy:
			l.policies[d.Name] = d
		case *inventory.Safeguards:
			l.safeguards = d
		}
	}
}

// all returns the documents in a fixed order.
func (l *inventoryModel) all() []inventory.Document {
	refs := slices.SortedFunc(maps.Keys(l.docs), func(a, b inventory.DocumentRef) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	out := make([]inventory.Document, 0, len(refs))
	for _, ref := range refs {
		out = append(out, l.docs[ref])
	}
	return out
}

func (l *inventoryModel) customers() (out []*inventory.Customer) {
	for _, d := range l.all() {
		if c, ok := d.(*inventory.Customer); ok {
			out = append(out, c)
		}
	}
	return out
}

// owner returns the customer with the longest official prefix that contains a, or "" if there is
// none.
func (l *inventoryModel) owner(a netip.Addr) (id inventory.CustomerID) {
	best := -1
	for _, o := range l.officials {
		if o.prefix.Bits() > best && o.prefix.Contains(a) {
			id, best = o.owner, o.prefix.Bits()
		}
	}
	return id
}

// protectedOverlap returns a protected prefix that overlaps p, if there is one.
func (l *inventoryModel) protectedOverlap(p netip.Prefix) (netip.Prefix, bool) {
	for _, q := range l.protected {
		if q.Overlaps(p) {
			return q, true
		}
	}
	return netip.Prefix{}, false
}

// foreignAddress returns an address in p that does not belong to the customer. Ownership changes
// only where an official prefix begins or ends, so it tests only those addresses.
func (l *inventoryModel) foreignAddress(p netip.Prefix, id inventory.CustomerID) (netip.Addr, bool) {
	if a := p.Addr(); l.owner(a) != id {
		return a, true
	}
	for _, o := range l.officials {
		for _, a := range [...]netip.Addr{o.prefix.Addr(), lastOf(o.prefix).Next()} {
			if a.IsValid() && p.Contains(a) && l.owner(a) != id {
				return a, true
			}
		}
	}
	return netip.Addr{}, false
}

// lastOf returns the last address of p.
func lastOf(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

// within reports whether each prefix in the first list lies in the union of the second list.
func within(ps, outer []netip.Prefix) bool {
	sorted := slices.SortedFunc(slices.Values(outer), func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), a.Bits()-b.Bits())
	})
	for _, p := range ps {
		need, end := p.Addr(), lastOf(p)
		for _, o := range sorted {
			if o.Addr().BitLen() != need.BitLen() || !o.Contains(need) {
				continue
			}
			last := lastOf(o)
			if last.Compare(end) >= 0 {
				need = netip.Addr{}
				break
			}
			need = last.Next()
		}
		if need.IsValid() {
			return false
		}
	}
	return true
}

// region returns the address space of the simulation. It is small, so that prefixes often overlap.
func region(f flowspec.Family) netip.Prefix {
	if f == flowspec.IPv4 {
		return pfx("198.18.0.0/19")
	}
	return pfx("2001:db8::/44")
}

// narrower returns a random prefix inside p. The arguments least and most bound the number of bits
// by which it is longer than p.
func narrower(r *rand.Rand, p netip.Prefix, least, most int) netip.Prefix {
	bits := min(p.Bits()+least+r.IntN(most-least+1), p.Addr().BitLen())
	return netip.PrefixFrom(addressIn(r, p), bits).Masked()
}

// addressIn returns a random address in p.
func addressIn(r *rand.Rand, p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	v := r.Uint64()
	for i := p.Bits(); i < len(b)*8; i++ {
		if v>>(i%64)&1 == 1 {
			b[i/8] |= 0x80 >> (i % 8)
		}
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// some returns a random subset of the values, in their original order. The argument most limits its
// size.
func some[T any](r *rand.Rand, most int, of ...T) []T {
	var out []T
	for _, v := range of {
		if len(out) < most && r.IntN(len(of)) < most {
			out = append(out, v)
		}
	}
	return out
}

// populate creates a random inventory by applying one document at a time, as operators would. A
// document that conflicts with earlier ones is refused, and the simulation continues without it.
func (w *world) populate() {
	r := w.r
	w.submitAndWait(&decide.ApplyRequest{Documents: []inventory.Document{w.safeguards()}})
	for i := range 2 + r.IntN(2) {
		w.applyDocuments(w.router(fmt.Sprint("edge", i), i, wanted.FlowSpec))
	}
	for i := range r.IntN(3) {
		w.applyDocuments(w.router(fmt.Sprint("hole", i), 8+i, wanted.RTBH))
	}
	for i := range r.IntN(3) {
		w.applyDocuments(w.block(fmt.Sprint("block", i)))
	}
	for i := range 3 + r.IntN(5) {
		w.applyDocuments(w.customer(inventory.CustomerID(fmt.Sprint("c", i))))
	}
	if w.fault.latest {
		w.addUpstreams()
	}
	for i := range 3 + r.IntN(6) {
		w.applyDocuments(w.policy(fmt.Sprint("p", i)))
	}
	for _, name := range []string{"flowmon", "fastnet", "honeypot"} {
		if r.IntN(3) == 0 {
			w.applyDocuments(w.detector(name))
		}
	}
	w.applyDocuments(&inventory.Policy{Name: "rest", Priority: -9, Action: w.action(), Quiet: w.quiet(), Lifetime: w.lifetime()})
	if w.fault.latest && r.IntN(3) == 0 {
		w.addBlackholePolicyAndMoves()
	}
	if w.fault.scrubbers {
		w.addScrubbers()
	}
	if w.fault.proposals {
		w.addProposals()
	}
	w.scheduleEvents()
}

// applyDocuments applies docs as an operator.
func (w *world) applyDocuments(docs ...inventory.Document) {
	w.applyRequest(&decide.ApplyRequest{Documents: docs})
}

// applyRequest submits r. If it is refused because its removals must be confirmed, applyRequest
// usually retries with the required number.
func (w *world) applyRequest(r *decide.ApplyRequest) {
	d, ok := w.submitAndWait(r)
	if ok && d.Verdict.Reason.Code == reason.RemovalsNeedNumber && d.Plan != nil && w.r.IntN(8) > 0 {
		again := *r
		again.AllowRemovals = d.Plan.RemovalsToAllow
		w.submitAndWait(&again)
	}
}

func (w *world) safeguards() *inventory.Safeguards {
	d := inventory.DefaultSafeguards()
	d.WidestIPv4, d.WidestIPv6 = uint8(20+w.r.IntN(6)), uint8(44+w.r.IntN(12))
	d.MaxPieces = pick(w.r, 2, 4, 8, 16, 32)
	d.MaxMitigations = pick(w.r, 4, 10, 30, 100)
	d.DefaultLifetime = pick(w.r, 10*time.Minute, 30*time.Minute)
	d.MaxLifetime = pick(w.r, time.Hour, 2*time.Hour, 24*time.Hour)
	d.OperatorShare, d.SourceShare = pick(w.r, 0.0, 20, 50), pick(w.r, 0.0, 50, 100)
	d.MaxStartsPerMinute, d.MaxRules = pick(w.r, 0, 0, 3, 100), pick(w.r, 0, 0, 200)
	d.ApprovalAddresses, d.ApprovalWithdrawals, d.ApprovalRemovals = pick(w.r, 0, 0, 8, 64, 600), pick(w.r, 0, 0, 2, 5), pick(w.r, 0, 0, 1)
	d.ApprovalTimeout, d.BreakGlassLifetime = pick(w.r, 0, 5*time.Minute, 30*time.Minute), pick(w.r, 0, 5*time.Minute)
	w.randomizeLimits(d)
	d.ShortestRTBHIPv4, d.MaxRTBHRoutes = uint8(pick(w.r, 0, 0, 28, 30)), pick(w.r, 0, 2, 4)
	return d
}

// randomizeLimits sets random per-action limits, rate limits and quarantine thresholds in d.
func (w *world) randomizeLimits(d *inventory.Safeguards) {
	r := w.r
	if r.IntN(3) > 0 {
		d.Widest.Discard = inventory.Widths{IPv4: min(d.WidestIPv4+uint8(3+r.IntN(6)), 31), IPv6: d.WidestIPv6 + uint8(r.IntN(40))}
		d.Widest.Rate, d.Widest.Mark.IPv4 = inventory.Widths{IPv4: d.WidestIPv4 + uint8(r.IntN(3))}, d.WidestIPv4+uint8(r.IntN(2))
	}
	d.MinConfidence = inventory.ConfidenceByAction{Discard: pick(r, 0, 0, 0.3, 0.7), Rate: pick(r, 0, 0, 0, 0.2), RTBH: pick(r, 0, 0.9)}
	d.MaxRulesPerMinute = pick(r, 0, 0, 20)
	if d.MaxStartsPerMinutePerSource = pick(r, 0, 0, 2); d.MaxStartsPerMinute > 0 {
		d.MaxStartsPerMinutePerSource = min(d.MaxStartsPerMinutePerSource, d.MaxStartsPerMinute)
	}
	d.Quarantine = inventory.QuarantineThresholds{
		WrongTargets: pick(r, 0, 2, 4, 200), SeqConflicts: pick(r, 0, 2, 100), TooFastMinutes: pick(r, 0, 2, 10), Duration: pick(r, 0, 5*time.Minute, 20*time.Minute),
	}
}

// detector returns a Detector document with a random trust.
func (w *world) detector(name string) *inventory.Detector {
	return &inventory.Detector{Name: name, Trust: pick(w.r, 0, 0.3, 0.7, 1)}
}

func (w *world) router(name string, i int, carries wanted.Kind) *inventory.Router {
	d := &inventory.Router{
		Name: name, Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(1 + i)}), ASN: 64500, Group: pick(w.r, "edge", "edge", "transit"),
		MaxPrefix: pick(w.r, 10, 40, 200, 1000), AcceptUntested: true,
	}
	if carries != wanted.FlowSpec {
		if carries == wanted.Upstream {
			d.Group = name
		}
		d.Carries, d.DiscardIPv4 = carries, netip.MustParseAddr("192.0.2.254")
		if w.r.IntN(2) == 0 {
			d.DiscardIPv6 = netip.MustParseAddr("100::1")
		}
		return d
	}
	d.Validation = inventory.ValidationDisabled
	if w.r.IntN(5) == 0 {
		d.Families = []flowspec.Family{pick(w.r, flowspec.IPv4, flowspec.IPv6)}
	}
	const free = "gobgp" // supports every rule, and has no table entry costs
	if d.Profile = pick(w.r, free, free, free, free, "generic", "linux-edge", "iosxr-ncs5500", "junos-mx"); d.Profile != free && w.r.IntN(2) == 0 {
		d.MaxEntries = pick(w.r, 20, 100, 1000)
	}
	return d
}

func (w *world) block(name string) *inventory.ProtectedBlock {
	f := pick(w.r, flowspec.IPv4, flowspec.IPv6)
	return &inventory.ProtectedBlock{
		Name: name, Kind: pick(w.r, inventory.BlockLinks, inventory.BlockInfrastructure, inventory.BlockResolver),
		Prefixes: []netip.Prefix{narrower(w.r, region(f), 5, 12)},
	}
}

// customer returns a random customer, possibly nested in another one. Its links may lie inside or
// outside its official space.
func (w *world) customer(id inventory.CustomerID) *inventory.Customer {
	c := &inventory.Customer{ID: id, Name: "customer " + string(id), Tags: some(w.r, 1, "gold", "school"), MaxMitigations: pick(w.r, 0, 0, 1, 2, 5)}
	space := []netip.Prefix{region(flowspec.IPv4), region(flowspec.IPv6)}
	least := 2
	if others := w.model.customers(); len(others) > 0 && w.r.IntN(3) == 0 {
		parent := pick(w.r, others...)
		c.Within, space, least = parent.ID, parent.Official, 1
	}
	for _, p := range space {
		if w.r.IntN(4) > 0 {
			c.Official = append(c.Official, narrower(w.r, p, least, least+3))
		}
	}
	for range w.r.IntN(4) {
		c.Links = append(c.Links, w.link(c))
	}
	if w.r.IntN(2) == 0 {
		c.Services = w.services(c)
	}
	switch w.r.IntN(12) {
	case 0:
		c.Mitigation = pick(w.r, inventory.ConsentManual, inventory.ConsentNone)
	case 1:
		c.ManualVectors = []attack.Vector{attack.VectorUDPFlood, attack.VectorCarpetBombing}
	}
	return c
}

func (w *world) link(c *inventory.Customer) inventory.Link {
	at := region(pick(w.r, flowspec.IPv4, flowspec.IPv6))
	if len(c.Official) > 0 && w.r.IntN(4) > 0 {
		at = pick(w.r, c.Official...)
	}
	return inventory.Link{Prefix: narrower(w.r, netip.PrefixFrom(addressIn(w.r, at), at.Addr().BitLen()-2).Masked(), 0, 1), State: inventory.LinkInUse}
}

// action returns a random action that is valid as the first step of a ladder.
func (w *world) action() attack.Action {
	switch w.r.IntN(7) {
	case 0, 1:
		return attack.Action{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(pick(w.r, 1e3, 1e6, 12.5e6))}
	case 2:
		return attack.Action{Kind: attack.RateLimitPackets, Packets: flowspec.PacketsPerSecond(pick(w.r, 10, 5000))}
	case 3:
		return attack.Action{Kind: attack.Mark, DSCP: uint8(w.r.IntN(64))}
	default:
		return attack.Action{Kind: attack.Discard, Sample: w.r.IntN(8) == 0}
	}
}

// ladder returns random escalation steps, the mildest first.
func (w *world) ladder() []inventory.Step {
	all := []attack.Action{
		{Kind: attack.Mark, DSCP: 8},
		{Kind: attack.RateLimitPackets, Packets: 20_000},
		{Kind: attack.RateLimit, Rate: 12.5e6},
		{Kind: attack.RateLimit, Rate: 1e6},
		{Kind: attack.Discard},
		{Kind: attack.Redirect, Target: flowspec.RouteTarget{Form: flowspec.RTFormAS2, ASN: 64500, Local: 666}},
		{Kind: attack.RTBH},
	}
	if w.fault.latest {
		all = slices.Insert(all, 5, attack.Action{Kind: attack.RedirectIP, Address: addressIn(w.r, region(flowspec.IPv4))})
		all = append(all, w.randomUpstreamAction())
	}
	var out []inventory.Step
	var after time.Duration
	for _, a := range some(w.r, 4, all...) {
		out = append(out, inventory.Step{Action: a, After: after, MinConfidence: pick(w.r, 0, 0, 0.3, 0.8), Mode: pick(w.r, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeApprove)})
		after += time.Duration(1+w.r.IntN(10)) * time.Minute
	}
	return out
}

func (w *world) quiet() time.Duration {
	return pick(w.r, 0, time.Minute, 3*time.Minute, 15*time.Minute)
}

func (w *world) lifetime() time.Duration {
	return pick(w.r, 0, 5*time.Minute, 15*time.Minute, 40*time.Minute, time.Hour)
}

func (w *world) policy(name string) *inventory.Policy {
	r := w.r
	d := &inventory.Policy{
		Name: name, Priority: r.IntN(20), Quiet: w.quiet(), Lifetime: w.lifetime(), MaxMitigations: pick(r, 0, 0, 1, 4), MaxMatches: pick(r, 0, 0, 0, 2, 8),
		MinConfidence: pick(r, 0, 0, 0, 0.4), MinPackets: flowspec.PacketsPerSecond(pick(r, 0, 0, 0, 1e5)), MinRate: flowspec.BytesPerSecond(pick(r, 0, 0, 0, 1e8)),
		Groups: some(r, 1, "edge", "transit", "none")[:0],
	}
	if r.IntN(3) == 0 {
		d.Groups = []string{pick(r, "edge", "transit")}
	}
	for _, v := range attack.Vectors() {
		if r.IntN(4) == 0 {
			d.Vectors = append(d.Vectors, v.Name)
		}
	}
	if r.IntN(4) == 0 {
		d.Sources = some(r, 2, "flowmon", "fastnet", "honeypot")
	}
	if r.IntN(4) == 0 {
		d.Tags = []string{pick(r, "gold", "school")}
	}
	if cs := w.model.customers(); r.IntN(6) == 0 && len(cs) > 0 {
		d.Customers = []inventory.CustomerID{pick(r, cs...).ID}
	}
	d.When = pick(r, "", "", "", "", "customer.active < 6", "signal.addresses <= 64.0 || signal.confidence > 0.5")
	d.Mode = pick(r, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeAuto, inventory.ModeObserve, inventory.ModeApprove)
	if d.MaxPerHour = pick(r, 0, 0, 0, 3, 10); len(d.Sources) != 1 && r.IntN(6) == 0 {
		d.Quorum = 2
	}
	if r.IntN(3) > 0 {
		d.Aggregate = inventory.Aggregate{MinTargets: 2 + r.IntN(5), MinShare: pick(r, 1.0, 5, 25), WidestIPv4: uint8(22 + r.IntN(6)), WidestIPv6: uint8(48 + r.IntN(12))}
	}
	d.MatchOn = pick(r, nil, nil, []inventory.Hint{inventory.HintNone}, []inventory.Hint{inventory.HintProtocols, inventory.HintDestinationPorts})
	if d.Ladder = w.ladder(); len(d.Ladder) == 0 || r.IntN(3) == 0 {
		d.Ladder, d.Action = nil, w.action()
	}
	if d.Quiet > 0 && len(d.Ladder) > 1 && r.IntN(3) > 0 {
		d.Relax = pick(r, inventory.RelaxAuto, inventory.RelaxAuto, inventory.RelaxApprove)
	}
	return d
}

// changeDocuments adds, changes or removes one random document.
func (w *world) changeDocuments() {
	r := w.r
	cs := w.model.customers()
	if w.fault.latest && r.IntN(12) == 0 {
		w.applyDocuments(w.upstream(pick(r, "ua", "ub", "uc")))
		return
	}
	switch r.IntN(11) {
	case 10:
		w.applyDocuments(w.detector(pick(r, "flowmon", "fastnet", "honeypot")))
	case 0, 1, 2: // add a link, often inside an active mitigation
		if len(cs) == 0 {
			return
		}
		c := *pick(r, cs...)
		l := w.link(&c)
		if m := w.anyActive(); m != nil && r.IntN(2) == 0 {
			piece := pick(r, m.Cut.Pieces...)
			l.Prefix = netip.PrefixFrom(addressIn(r, piece), piece.Addr().BitLen()-r.IntN(2)).Masked()
			for m := range w.newest().Active() { // or at the target of a redirect
				if to := m.Action.Address; to.IsValid() && r.IntN(2) == 0 {
					l.Prefix = netip.PrefixFrom(to, to.BitLen())
				}
			}
		}
		c.Links = append(slices.Clone(c.Links), l)
		if r.IntN(3) == 0 {
			c.Services = w.services(&c)
		}
		w.applyDocuments(&c)
	case 3: // remove a link
		if len(cs) == 0 {
			return
		}
		c := *pick(r, cs...)
		if len(c.Links) > 0 {
			c.Links = slices.Delete(slices.Clone(c.Links), 0, 1)
			w.applyDocuments(&c)
		}
	case 4:
		w.applyDocuments(w.customer(inventory.CustomerID(fmt.Sprint("n", r.IntN(20)))))
	case 5:
		w.applyDocuments(w.block(fmt.Sprint("block", r.IntN(4))))
	case 6:
		w.applyDocuments(w.policy(fmt.Sprint("p", r.IntN(9))))
	case 7:
		w.applyDocuments(w.safeguards())
	case 8:
		if r.IntN(2) == 0 {
			w.applyDocuments(w.router(fmt.Sprint("edge", r.IntN(4)), r.IntN(4), wanted.FlowSpec))
		} else {
			w.applyDocuments(w.router(fmt.Sprint("hole", r.IntN(3)), 8+r.IntN(3), wanted.RTBH))
		}
	case 9: // remove a document
		docs := w.model.all()
		if len(docs) == 0 {
			return
		}
		i := r.IntN(len(docs))
		if k := docs[i].Ref().Kind; k == inventory.KindSafeguards || k == inventory.KindRouter && r.IntN(3) > 0 {
			return
		}
		w.applyRequest(&decide.ApplyRequest{Documents: slices.Delete(docs, i, i+1), Prune: true})
	}
}

// anyActive returns a random active mitigation. It returns nil if there is none, or if the chosen
// one has no destinations.
func (w *world) anyActive() *record.Mitigation {
	all := slices.Collect(w.newest().Active())
	if len(all) == 0 {
		return nil
	}
	if m := pick(w.r, all...); len(m.Cut.Pieces) > 0 {
		return m
	}
	return nil
}
