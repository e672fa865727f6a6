// Package inventory defines the configuration documents that operators apply: customers, protected
// blocks, routers, policies, safeguards, detectors, upstreams, scrubbers, profiles and networks.
//
// Each type implements Document, whose Validate method checks one document in isolation. An
// Inventory stores the documents, checks them against each other (Check), and indexes their
// prefixes to find the customer that owns an address and whether the address is protected (Lookup).
//
// policy.State holds the replicated Inventory, and policy/decide validates changes to it. The API,
// the importers and the monitors use the document types.
package inventory

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/internal/opaque"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// SafeguardsName is the only name that a Safeguards document may have.
const SafeguardsName = "default"

// DefaultSafeguards returns the limits that apply while there is no Safeguards document. They
// include:
//   - Targets are no wider than /20 (IPv4) or /40 (IPv6).
//   - There are at most 10,000 mitigations, each with at most 32 destination prefixes or eight
//     single-address blackhole routes.
//   - The default lifetime is an hour, and the maximum is a day.
//   - Removing more than 2 % of the links needs confirmation.
//   - A tenth of each budget is reserved for operators. One detector may use half of the remainder
//     for mitigations that would do harm if the detector were wrong.
//   - The starts of policies per minute are limited.
func DefaultSafeguards() *Safeguards {
	return &Safeguards{
		Name:                   SafeguardsName,
		WidestIPv4:             20,
		WidestIPv6:             40,
		MaxPieces:              32,
		MaxMitigations:         10_000,
		DefaultLifetime:        time.Hour,
		MaxLifetime:            24 * time.Hour,
		MaxRemovedLinksPercent: 2,
		ShortestRTBHIPv4:       defaultShortestRTBHIPv4,
		ShortestRTBHIPv6:       defaultShortestRTBHIPv6,
		MaxRTBHRoutes:          defaultMaxRTBHRoutes,

		OperatorShare:               defaultOperatorShare,
		SourceShare:                 defaultSourceShare,
		MaxStartsPerMinute:          defaultStartsPerMinute,
		MaxStartsPerMinutePerSource: defaultStartsPerMinutePerSource,
		MaxRulesPerMinute:           defaultRulesPerMinute,
		Quarantine: QuarantineThresholds{
			WrongTargets: defaultWrongTargets, SeqConflicts: defaultSeqConflicts, TooFastMinutes: defaultTooFastMinutes,
			Duration: DefaultQuarantine,
		},
	}
}

// Inventory holds the documents of a policy.State and the indexes derived from them. It is a
// persistent data structure, so copying the struct after Commit yields an independent snapshot.
//
// It stores documents without validating them, because a log entry must have the same effect under
// every version of the rules in Validate and Check. It must therefore tolerate prefixes claimed by
// two customers, duplicate links and invalid prefixes.
type Inventory struct {
	customers  table.Table[*Customer]
	blocks     table.Table[*ProtectedBlock]
	routers    table.Table[*Router]
	policies   table.Table[*Policy]
	safeguards table.Table[*Safeguards]
	detectors  table.Table[*Detector]
	upstreams  table.Table[*Upstream]
	scrubbers  table.Table[*Scrubber]
	profiles   table.Table[*Profile]
	networks   table.Table[*Network]

	builtInProfiles table.Table[*profile.Profile] // immutable after New
	derivedProfiles table.Table[*profile.Profile] // built from the Profile documents

	// byPriority indexes the policies by descending priority, then by name.
	byPriority          table.Table[*Policy]
	official            opaque.Map[*officialEntry]
	protected           opaque.Map[*protectedEntry]
	linkCount           int
	effectiveSafeguards *Safeguards
}

// officialEntry holds one official prefix and its owners. In a valid inventory, each prefix has
// exactly one owner.
type officialEntry struct {
	prefix netip.Prefix
	owner  *Customer   // the first customer in the list below
	owners []*Customer // sorted by ID; never empty
}

// protectedEntry holds all the reasons for which one prefix is protected.
type protectedEntry struct {
	exemptions []space.Exemption // sorted, non-empty, may have duplicates
}

// New returns an inventory without documents, in which only the prefixes of BuiltInProtected are
// protected.
func New() Inventory {
	inv := Inventory{
		builtInProfiles:     newBuiltInProfileTable(),
		official:            opaque.NewMap[*officialEntry](),
		protected:           opaque.NewMap[*protectedEntry](),
		effectiveSafeguards: DefaultSafeguards(),
	}
	opaque.Edit(&inv.protected).Own()
	for _, e := range BuiltInProtected() {
		inv.addExemption(e)
	}
	inv.Commit()
	return inv
}

// BuiltInProtected returns the special-purpose prefixes that are always protected: "this network",
// loopback and limited broadcast (RFC 1122 section 3.2.1.3), link-local (RFC 3927), multicast (RFC
// 5771), and their IPv6 counterparts (RFC 4291 section 2.4). IPv4-mapped addresses need no entry,
// because they are looked up as IPv4 addresses.
func BuiltInProtected() []space.Exemption {
	all := []space.Exemption{
		{Name: "unspecified", Prefix: ipv4Prefix(0, 0, 0, 0, 8)},
		{Name: "loopback", Prefix: ipv4Prefix(127, 0, 0, 0, 8)},
		{Name: "link-local", Prefix: ipv4Prefix(169, 254, 0, 0, 16)},
		{Name: "multicast", Prefix: ipv4Prefix(224, 0, 0, 0, 4)},
		{Name: "broadcast", Prefix: ipv4Prefix(255, 255, 255, 255, 32)},
		{Name: "unspecified", Prefix: netip.PrefixFrom(netip.IPv6Unspecified(), 128)},
		{Name: "loopback", Prefix: netip.PrefixFrom(netip.IPv6Loopback(), 128)},
		{Name: "link-local", Prefix: netip.PrefixFrom(netip.AddrFrom16([16]byte{0xfe, 0x80}), 10)},
		{Name: "multicast", Prefix: netip.PrefixFrom(netip.AddrFrom16([16]byte{0xff}), 8)},
	}
	for i := range all {
		all[i].Kind = space.ExemptBuiltIn
	}
	return all
}

func ipv4Prefix(a, b, c, d byte, bits int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{a, b, c, d}), bits)
}

// Commit ends a series of in-place changes. Afterwards the inventory may be copied and read
// concurrently.
func (inv *Inventory) Commit() {
	inv.customers.Commit()
	inv.blocks.Commit()
	inv.routers.Commit()
	inv.policies.Commit()
	inv.safeguards.Commit()
	inv.detectors.Commit()
	inv.upstreams.Commit()
	inv.scrubbers.Commit()
	inv.profiles.Commit()
	inv.networks.Commit()
	inv.derivedProfiles.Commit()
	inv.byPriority.Commit()
	opaque.Edit(&inv.official).Commit()
	opaque.Edit(&inv.protected).Commit()
}

// Put adds or replaces a document.
func (inv *Inventory) Put(doc Document) error {
	if d, ok := doc.(*Customer); ok {
		old, _ := inv.customers.Get([]byte(d.ID))
		inv.customers.Set([]byte(d.ID), d)
		inv.reindexCustomer(old, d)
		return nil
	}
	if err := inv.Remove(RefOf(doc)); err != nil {
		return fmt.Errorf("cannot store document: %w", err)
	}
	switch d := doc.(type) {
	case *ProtectedBlock:
		inv.blocks.Set([]byte(d.Name), d)
		for _, p := range d.Prefixes {
			inv.addExemption(space.Exemption{Prefix: p, Kind: space.ExemptBlock, Name: d.Name})
		}
	case *Router:
		inv.routers.Set([]byte(d.Name), d)
	case *Policy:
		inv.policies.Set([]byte(d.Name), d)
		inv.byPriority.Set(priorityKey(d), d)
	case *Safeguards:
		inv.safeguards.Set([]byte(d.Name), d)
		inv.updateEffectiveSafeguards()
	case *Detector:
		inv.detectors.Set([]byte(d.Name), d)
	case *Upstream:
		inv.upstreams.Set([]byte(d.Name), d)
	case *Scrubber:
		inv.scrubbers.Set([]byte(d.Name), d)
	case *Profile:
		inv.putProfile(d)
	case *Network:
		inv.networks.Set([]byte(d.Name), d)
	}
	return nil
}

// Remove deletes a document, and does nothing if the document does not exist. It returns an error
// if the kind is unknown.
func (inv *Inventory) Remove(ref DocumentRef) error {
	key := []byte(ref.Name)
	switch ref.Kind {
	case KindCustomer:
		if d, ok := inv.customers.Get(key); ok {
			inv.customers.Remove(key)
			inv.reindexCustomer(d, nil)
		}
	case KindProtectedBlock:
		if d, ok := inv.blocks.Get(key); ok {
			inv.blocks.Remove(key)
			for _, p := range d.Prefixes {
				inv.removeExemption(space.Exemption{Prefix: p, Kind: space.ExemptBlock, Name: d.Name})
			}
		}
	case KindRouter:
		inv.routers.Remove(key)
	case KindPolicy:
		if d, ok := inv.policies.Get(key); ok {
			inv.policies.Remove(key)
			inv.byPriority.Remove(priorityKey(d))
		}
	case KindSafeguards:
		inv.safeguards.Remove(key)
		inv.updateEffectiveSafeguards()
	case KindDetector:
		inv.detectors.Remove(key)
	case KindUpstream:
		inv.upstreams.Remove(key)
	case KindScrubber:
		inv.scrubbers.Remove(key)
	case KindProfile:
		inv.profiles.Remove(key)
		inv.derivedProfiles.Remove(key)
	case KindNetwork:
		inv.networks.Remove(key)
	default:
		return fmt.Errorf("cannot remove document %q: %w %q", ref.Name, errUnknownKind, ref.Kind)
	}
	return nil
}

// RefOf returns doc.Ref(), or the zero DocumentRef if doc is nil or a nil pointer.
func RefOf(doc Document) DocumentRef {
	switch d := doc.(type) {
	case *Customer:
		if d != nil {
			return d.Ref()
		}
	case *ProtectedBlock:
		if d != nil {
			return d.Ref()
		}
	case *Router:
		if d != nil {
			return d.Ref()
		}
	case *Policy:
		if d != nil {
			return d.Ref()
		}
	case *Safeguards:
		if d != nil {
			return d.Ref()
		}
	case *Detector:
		if d != nil {
			return d.Ref()
		}
	case *Scrubber:
		if d != nil {
			return d.Ref()
		}
	case *Profile:
		if d != nil {
			return d.Ref()
		}
	case *Network:
		if d != nil {
			return d.Ref()
		}
	case *Upstream:
		if d != nil {
			return d.Ref()
		}
	}
	return DocumentRef{}
}

// Document returns a document by kind and name.
func (inv *Inventory) Document(ref DocumentRef) (Document, bool) {
	key := []byte(ref.Name)
	switch ref.Kind {
	case KindCustomer:
		return documentIfFound(inv.customers.Get(key))
	case KindProtectedBlock:
		return documentIfFound(inv.blocks.Get(key))
	case KindRouter:
		return documentIfFound(inv.routers.Get(key))
	case KindPolicy:
		return documentIfFound(inv.policies.Get(key))
	case KindSafeguards:
		return documentIfFound(inv.safeguards.Get(key))
	case KindDetector:
		return documentIfFound(inv.detectors.Get(key))
	case KindUpstream:
		return documentIfFound(inv.upstreams.Get(key))
	case KindScrubber:
		return documentIfFound(inv.scrubbers.Get(key))
	case KindProfile:
		return documentIfFound(inv.profiles.Get(key))
	case KindNetwork:
		return documentIfFound(inv.networks.Get(key))
	}
	return nil, false
}

// documentIfFound converts the result of a table lookup to a Document. If ok is false, it returns a
// nil interface rather than a typed nil pointer.
func documentIfFound[D Document](d D, ok bool) (Document, bool) {
	if !ok {
		return nil, false
	}
	return d, true
}

// Customer returns the Customer document with the given ID.
func (inv *Inventory) Customer(id CustomerID) (*Customer, bool) { return inv.customers.Get([]byte(id)) }

// Block returns the ProtectedBlock document with the given name.
func (inv *Inventory) Block(name string) (*ProtectedBlock, bool) { return inv.blocks.Get([]byte(name)) }

// Router returns the Router document with the given name.
func (inv *Inventory) Router(name string) (*Router, bool) { return inv.routers.Get([]byte(name)) }

// Policy returns the Policy document with the given name.
func (inv *Inventory) Policy(name string) (*Policy, bool) { return inv.policies.Get([]byte(name)) }

// Detector returns the Detector document with the given name.
func (inv *Inventory) Detector(name string) (*Detector, bool) { return inv.detectors.Get([]byte(name)) }

// Upstream returns the Upstream document with the given name.
func (inv *Inventory) Upstream(name string) (*Upstream, bool) { return inv.upstreams.Get([]byte(name)) }

// Scrubber returns the Scrubber document with the given name.
func (inv *Inventory) Scrubber(name string) (*Scrubber, bool) { return inv.scrubbers.Get([]byte(name)) }

// Scrubbers yields the scrubbers in name order.
func (inv *Inventory) Scrubbers() iter.Seq[*Scrubber] { return inv.scrubbers.Values() }

// ScrubberCount returns the number of Scrubber documents.
func (inv *Inventory) ScrubberCount() int { return inv.scrubbers.N }

// Count returns the number of documents.
func (inv *Inventory) Count() int {
	return inv.customers.N + inv.blocks.N + inv.routers.N + inv.policies.N + inv.safeguards.N +
		inv.detectors.N + inv.upstreams.N + inv.scrubbers.N + inv.profiles.N + inv.networks.N
}

// Own clones the official and protected prefix maps, so that changes until Commit modify them in
// place. For a log entry with many prefixes, this is cheaper than copying a trie path for each
// prefix.
func (inv *Inventory) Own() {
	opaque.Edit(&inv.official).Own()
	opaque.Edit(&inv.protected).Own()
}

// Customers yields the customers in ID order.
func (inv *Inventory) Customers() iter.Seq[*Customer] { return inv.customers.Values() }

// CustomerCount returns the number of Customer documents.
func (inv *Inventory) CustomerCount() int { return inv.customers.N }

// Routers yields the routers in name order.
func (inv *Inventory) Routers() iter.Seq[*Router] { return inv.routers.Values() }

// Policies yields the policies in evaluation order: by descending priority, then by name.
func (inv *Inventory) Policies() iter.Seq[*Policy] { return inv.byPriority.Values() }

// Detectors yields the Detector documents in name order.
func (inv *Inventory) Detectors() iter.Seq[*Detector] { return inv.detectors.Values() }

// Upstreams yields the upstreams in name order.
func (inv *Inventory) Upstreams() iter.Seq[*Upstream] { return inv.upstreams.Values() }

// Safeguards returns the Safeguards document, or DefaultSafeguards if there is none.
func (inv *Inventory) Safeguards() *Safeguards { return inv.effectiveSafeguards }

// LinkCount returns the total number of links of all customers.
func (inv *Inventory) LinkCount() int { return inv.linkCount }

// Official returns all official prefixes, sorted.
func (inv *Inventory) Official() []netip.Prefix { return opaque.Read(inv.official).Prefixes() }

// Protected returns all protected prefixes, sorted.
func (inv *Inventory) Protected() []netip.Prefix { return opaque.Read(inv.protected).Prefixes() }

// Documents yields the documents of kind k in name order.
func (inv *Inventory) Documents(k DocumentKind) iter.Seq[Document] {
	switch k {
	case KindCustomer:
		return asDocuments(inv.customers.Values())
	case KindProtectedBlock:
		return asDocuments(inv.blocks.Values())
	case KindRouter:
		return asDocuments(inv.routers.Values())
	case KindPolicy:
		return asDocuments(inv.policies.Values())
	case KindSafeguards:
		return asDocuments(inv.safeguards.Values())
	case KindDetector:
		return asDocuments(inv.detectors.Values())
	case KindUpstream:
		return asDocuments(inv.upstreams.Values())
	case KindScrubber:
		return asDocuments(inv.scrubbers.Values())
	case KindProfile:
		return asDocuments(inv.profiles.Values())
	case KindNetwork:
		return asDocuments(inv.networks.Values())
	}
	return func(func(Document) bool) {}
}

func asDocuments[D Document](seq iter.Seq[D]) iter.Seq[Document] {
	return func(yield func(Document) bool) {
		for d := range seq {
			if !yield(d) {
				return
			}
		}
	}
}

// AllDocumentKinds returns every document kind, in the order in which their records are written.
func AllDocumentKinds() []DocumentKind {
	first := DocumentKinds()
	return append(first[:], KindProfile, KindNetwork)
}

// DocumentKinds returns the document kinds that exist up to cluster level 5. The array length is
// part of the function's signature, so later kinds appear only in AllDocumentKinds.
func DocumentKinds() [8]DocumentKind {
	return [...]DocumentKind{KindCustomer, KindProtectedBlock, KindRouter, KindPolicy, KindSafeguards, KindDetector, KindUpstream, KindScrubber}
}

func (inv *Inventory) updateEffectiveSafeguards() {
	if d, ok := inv.safeguards.Get([]byte(SafeguardsName)); ok {
		inv.effectiveSafeguards = d
		return
	}
	inv.effectiveSafeguards = DefaultSafeguards()
}

// priorityKey returns a table key that sorts policies by descending priority, then by name.
func priorityKey(d *Policy) []byte {
	// Inverting all bits except the sign bit makes signed numbers sort in descending byte order.
	k := binary.BigEndian.AppendUint64(nil, uint64(int64(d.Priority))^(1<<63-1))
	return append(k, d.Name...)
}

// canonicalOfficial is like space.Canonical, but rejects IPv4-mapped prefixes, as Validate does.
// Such a prefix therefore never permits a mitigation, whereas an IPv4-mapped protected prefix still
// protects the corresponding IPv4 addresses.
func canonicalOfficial(p netip.Prefix) (netip.Prefix, bool) {
	if p.Addr().Is4In6() {
		return netip.Prefix{}, false
	}
	return space.Canonical(p)
}

// reindexCustomer updates the official and protected prefix maps when the Customer document old is
// replaced by the document next. Either may be nil. It skips unchanged links, because copying the
// trie paths of thousands of unchanged prefixes would dominate the cost of applying documents.
func (inv *Inventory) reindexCustomer(old, next *Customer) {
	linkDelta := map[space.Exemption]int{} // change in the count of each link
	retained := map[netip.Prefix]bool{}
	if next != nil {
		for _, p := range next.Official {
			retained[p] = true
		}
	}
	if old != nil {
		for _, p := range old.Official {
			if !retained[p] {
				inv.replaceOfficialOwner(p, old, nil)
			}
		}
		for i := range old.Links {
			linkDelta[space.Exemption{Prefix: old.Links[i].Prefix, Kind: space.ExemptLink, Name: string(old.ID)}]--
		}
		inv.linkCount -= len(old.Links)
	}
	if next != nil {
		for _, p := range next.Official {
			inv.replaceOfficialOwner(p, old, next)
		}
		for i := range next.Links {
			linkDelta[space.Exemption{Prefix: next.Links[i].Prefix, Kind: space.ExemptLink, Name: string(next.ID)}]++
		}
		inv.linkCount += len(next.Links)
	}
	for _, e := range slices.SortedFunc(maps.Keys(linkDelta), space.CompareExemptions) {
		for n := linkDelta[e]; n > 0; n-- {
			inv.addExemption(e)
		}
		for n := linkDelta[e]; n < 0; n++ {
			inv.removeExemption(e)
		}
	}
}

// replaceOfficialOwner removes the customer old from the owners of the official prefix p, and adds
// the customer replacement. Either may be nil. The operation is idempotent.
func (inv *Inventory) replaceOfficialOwner(p netip.Prefix, old, replacement *Customer) {
	p, ok := canonicalOfficial(p)
	if !ok {
		return
	}
	next := &officialEntry{prefix: p}
	if o, ok := opaque.Read(inv.official).Get(p); ok {
		for _, c := range o.owners {
			if c != old && c != replacement {
				next.owners = append(next.owners, c)
			}
		}
	}
	if replacement != nil {
		next.owners = append(next.owners, replacement)
		slices.SortFunc(next.owners, func(a, b *Customer) int { return cmp.Compare(a.ID, b.ID) })
	}
	if len(next.owners) == 0 {
		opaque.Edit(&inv.official).Remove(p)
		return
	}
	next.owner = next.owners[0]
	opaque.Edit(&inv.official).Set(p, next)
}

func (inv *Inventory) addExemption(e space.Exemption) {
	p, ok := space.Canonical(e.Prefix)
	if !ok {
		return
	}
	e.Prefix = p
	next := &protectedEntry{}
	if old, ok := opaque.Read(inv.protected).Get(p); ok {
		next.exemptions = slices.Clone(old.exemptions)
	}
	next.exemptions = append(next.exemptions, e)
	slices.SortFunc(next.exemptions, space.CompareExemptions)
	opaque.Edit(&inv.protected).Set(p, next)
}

func (inv *Inventory) removeExemption(e space.Exemption) {
	e.Prefix, _ = space.Canonical(e.Prefix)
	old, ok := opaque.Read(inv.protected).Get(e.Prefix)
	if !ok {
		return
	}
	next := &protectedEntry{exemptions: withoutFirstMatch(old.exemptions, e)}
	if len(next.exemptions) == 0 {
		opaque.Edit(&inv.protected).Remove(e.Prefix)
		return
	}
	opaque.Edit(&inv.protected).Set(e.Prefix, next)
}

// withoutFirstMatch returns list without the first occurrence of v, and does not modify list. A
// value that was added twice must be removed twice.
func withoutFirstMatch[E comparable](list []E, v E) []E {
	if i := slices.Index(list, v); i >= 0 {
		return slices.Delete(slices.Clone(list), i, i+1)
	}
	return list
}
