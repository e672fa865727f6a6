package convert

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"runtime"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/config/profiledoc"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DocumentsFromProto converts documents from their API form, and validates each one on its own. It
// collects the violations of all documents, so that a whole inventory can be fixed in one pass.
func DocumentsFromProto(in []*pb.Document) ([]inventory.Document, []reason.Violation) {
	const size = 1000 // Chunks of this many documents are converted in parallel.
	parts := slices.Collect(slices.Chunk(in, size))
	docs, lists := make([][]inventory.Document, len(parts)), make([][]reason.Violation, len(parts))
	var noted atomic.Int64
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i, part := range parts {
		g.Go(func() error {
			docs[i], lists[i] = convertDocumentChunk(part, i*size, &noted)
			return nil
		})
	}
	_ = g.Wait() // Errors are recorded in lists.
	out, list := slices.Concat(docs...), slices.Concat(lists...)
	seen := make(map[inventory.DocumentRef]bool, len(out))
	for _, doc := range out {
		ref := doc.Ref()
		if seen[ref] && len(list) < maxViolations {
			list = append(list, reason.Violation{
				Document: ref.String(), Problem: "the document appears twice in the request", Fix: "remove the duplicate document",
			})
		}
		seen[ref] = true
	}
	return out, list
}

// convertDocumentChunk converts and validates a chunk of a request's documents. The argument first
// is the index of the chunk's first document in the request. The conversion stops once
// violationCount, which all chunks share, reaches maxViolations.
func convertDocumentChunk(in []*pb.Document, first int, violationCount *atomic.Int64) (out []inventory.Document, list []reason.Violation) {
	for i, d := range in {
		if violationCount.Load() >= maxViolations {
			break
		}
		if d.GetProgress() != nil {
			continue // See AddProgress.
		}
		v := &Violations{}
		if doc := documentFromProto(v, d); doc == nil {
			v.Add(indexedField("documents", first+i), "the document is empty", "specify a "+KindNames)
		} else {
			if !v.isFull() {
				v.addPolicyViolations(doc.Validate())
			}
			out = append(out, doc)
		}
		violationCount.Add(int64(len(v.List)))
		list = append(list, v.List...)
	}
	return out, list
}

// documentFromProto converts one document. It returns nil if d is empty.
func documentFromProto(v *Violations, d *pb.Document) inventory.Document {
	name := func(k inventory.DocumentKind, s string) {
		v.document = inventory.DocumentRef{Kind: k, Name: s}.String()
	}
	switch x := d.GetDocument().(type) {
	case *pb.Document_Customer:
		name(inventory.KindCustomer, x.Customer.GetId())
		return customerFromProto(v, x.Customer)
	case *pb.Document_ProtectedBlock:
		name(inventory.KindProtectedBlock, x.ProtectedBlock.GetName())
		return protectedBlockFromProto(v, x.ProtectedBlock)
	case *pb.Document_Router:
		name(inventory.KindRouter, x.Router.GetName())
		return routerFromProto(v, x.Router)
	case *pb.Document_Policy:
		name(inventory.KindPolicy, x.Policy.GetName())
		return policyFromProto(v, x.Policy)
	case *pb.Document_Safeguards:
		name(inventory.KindSafeguards, x.Safeguards.GetName())
		return safeguardsFromProto(v, x.Safeguards)
	case *pb.Document_Detector:
		name(inventory.KindDetector, x.Detector.GetName())
		return detectorFromProto(v, x.Detector)
	case *pb.Document_Upstream:
		name(inventory.KindUpstream, x.Upstream.GetName())
		return upstreamFromProto(v, x.Upstream)
	case *pb.Document_Scrubber:
		name(inventory.KindScrubber, x.Scrubber.GetName())
		return scrubberFromProto(v, x.Scrubber)
	case *pb.Document_Profile:
		name(inventory.KindProfile, x.Profile.GetName())
		return profileFromProto(x.Profile)
	case *pb.Document_Network:
		name(inventory.KindNetwork, x.Network.GetName())
		return networkFromProto(v, x.Network)
	default:
		return nil
	}
}

func customerFromProto(v *Violations, in *pb.Customer) *inventory.Customer {
	out := &inventory.Customer{
		ID:             inventory.CustomerID(in.GetId()),
		Name:           in.GetName(),
		Within:         inventory.CustomerID(in.GetWithin()),
		Contacts:       userinput.NormalizeContacts(in.GetContacts()),
		Tags:           slices.Clone(in.GetTags()),
		MaxMitigations: int(in.GetMaxMitigations()),
		MaxRules:       int(in.GetMaxRules()),
		Mitigation:     parseMitigationConsent(in.GetMitigation()),
		Capacity:       v.parseCapacity("capacity", in.GetCapacity()),
		PacketCapacity: v.parseOptionalPacketRate("packet_capacity", in.GetPacketCapacity()),
		Detection:      v.parseDetection(in.GetDetection()),
		Probe:          in.GetProbe(),
		Circuit: inventory.Circuit{
			Name:     in.GetCircuit().GetName(),
			Capacity: v.parseCapacity("circuit.capacity", in.GetCircuit().GetCapacity()),
		},
		Mail: inventory.Mail{
			To: userinput.NormalizeContacts(in.GetMail().GetTo()), Language: in.GetMail().GetLanguage(), QuietHours: in.GetMail().GetQuietHours(),
		},
	}
	out.ConnectionCapacity = int(in.GetConnectionCapacity())
	for _, p := range in.GetPorts() {
		out.Ports = append(out.Ports, inventory.Port{SFlow: p.GetSflow(), SNMP: p.GetSnmp(), Interface: p.GetInterface()})
	}
	for _, s := range in.GetManualVectors() {
		// Package policy validates the vector names.
		out.ManualVectors = append(out.ManualVectors, attack.Vector(s))
	}
	for _, s := range in.GetSelfService() {
		// Package policy validates the permission names.
		out.SelfService = append(out.SelfService, inventory.SelfService(s))
	}
	out.Official = v.parseCIDRs("official", in.GetOfficial())
	out.Services = v.parseServices(in.GetServices())
	for i, l := range in.GetLinks() {
		if v.isFull() {
			break
		}
		state := inventory.LinkState(l.GetState())
		if state == "" {
			state = inventory.LinkUnstated
		}
		out.Links = append(out.Links, inventory.Link{
			Prefix:    v.parseCIDR(indexedField("links", i)+".prefix", l.GetPrefix()),
			PE:        l.GetPe(),
			Interface: l.GetInterface(),
			Block:     l.GetBlock(),
			State:     state,
		})
	}
	return out
}

func protectedBlockFromProto(v *Violations, in *pb.ProtectedBlock) *inventory.ProtectedBlock {
	out := &inventory.ProtectedBlock{Name: in.GetName(), Kind: inventory.BlockKind(in.GetPurpose()), Note: in.GetNote()}
	out.Prefixes = v.parseCIDRs("prefixes", in.GetPrefixes())
	return out
}

func networkFromProto(v *Violations, in *pb.Network) *inventory.Network {
	return &inventory.Network{
		Name:               in.GetName(),
		Aggregates:         v.parseCIDRs("aggregates", in.GetAggregates()),
		MitigateUnassigned: in.GetMitigateUnassigned(),
	}
}

func routerFromProto(v *Violations, in *pb.Router) *inventory.Router {
	out := &inventory.Router{
		Name:           in.GetName(),
		ASN:            flowspec.ASN(in.GetAsn()),
		Group:          in.GetGroup(),
		Validation:     inventory.Validation(in.GetValidation()),
		Profile:        in.GetProfile(),
		MaxPrefix:      int(in.GetMaxPrefix()),
		RulesPerSecond: int(in.GetRulesPerSecond()),
		PasswordSecret: in.GetPasswordSecret(),
		TTLSecurity:    in.GetTtlSecurity(),
		AcceptUntested: in.GetAcceptUntested(),
		MaxEntries:     int(in.GetMaxEntries()),
		HoldTime:       v.durationOrZero("hold_time", in.GetHoldTime()),
		Clients:        int(in.GetClients()),
		ClientProfile:  in.GetClientProfile(),
		ExtraMatches:   profiledoc.Names(profiledoc.Features(in.GetExtraMatches())),
		Provider:       in.GetProvider(),
		TestPrefixes:   v.parseCIDRs("test_prefixes", in.GetTestPrefixes()),
		DiscardIPv4:    v.parseNextHop("discard_ipv4", in.GetDiscardIpv4()),
		DiscardIPv6:    v.parseNextHop("discard_ipv6", in.GetDiscardIpv6()),
	}
	switch s := in.GetCarries(); s {
	case "", wanted.FlowSpec.String(): // FlowSpec is the default, and is stored as the zero value.
	case wanted.RTBH.String():
		out.Carries = wanted.RTBH
	case wanted.Upstream.String():
		out.Carries = wanted.Upstream
		// An upstream session forms its own group. Package policy rejects any other group name.
		out.Group = cmp.Or(out.Group, out.Name)
	default:
		v.Add("carries", Quote(s)+" is not a valid session type", "write flowspec, rtbh or upstream")
	}
	// Addresses with a zone and IPv4-mapped addresses are accepted here. Package policy rejects
	// them with specific messages.
	if a, err := netip.ParseAddr(in.GetAddress()); err == nil {
		out.Address = a
	} else if in.GetAddress() != "" {
		v.Add("address", Quote(in.GetAddress())+" is not an IP address", "write the address of the BGP session, without a port or length, for example 192.0.2.1")
	}
	if n := in.GetPort(); n > math.MaxUint16 {
		v.Add("port", fmt.Sprintf("port %d is above 65535", n), "write a number from 1 to 65535, or leave it out for 179")
	} else {
		out.Port = uint16(n)
	}
	if n := in.GetMultihop(); n > math.MaxUint8 {
		v.Add("multihop", fmt.Sprintf("%d is above 255", n), "write the number of hops to the router")
	} else {
		out.Multihop = uint8(n)
	}
	for i, s := range in.GetFamilies() {
		switch s {
		case "ipv4":
			out.Families = append(out.Families, flowspec.IPv4)
		case "ipv6":
			out.Families = append(out.Families, flowspec.IPv6)
		default:
			v.Add(indexedField("families", i), Quote(s)+" is not an address family", "write ipv4 or ipv6")
		}
	}
	return out
}

// parseNextHop parses an optional discard next hop. Package policy later checks whether the address
// is allowed.
func (v *Violations) parseNextHop(field, s string) netip.Addr {
	if s == "" {
		return netip.Addr{}
	}
	a, err := netip.ParseAddr(s)
	if err != nil {
		v.Add(field, Quote(s)+" is not an IP address", "write the address that the router has a discard route for, without a length")
	}
	return a
}

func safeguardsFromProto(v *Violations, in *pb.Safeguards) *inventory.Safeguards {
	out := *inventory.DefaultSafeguards()
	out.Name = in.GetName()
	if in.WidestIpv4 != nil {
		out.WidestIPv4 = v.toUint8("widest_ipv4", in.GetWidestIpv4(), "a prefix length, such as 20")
	}
	if in.WidestIpv6 != nil {
		out.WidestIPv6 = v.toUint8("widest_ipv6", in.GetWidestIpv6(), "a prefix length, such as 40")
	}
	if in.MaxPieces != nil {
		out.MaxPieces = int(in.GetMaxPieces())
	}
	if in.MaxMitigations != nil {
		out.MaxMitigations = int(in.GetMaxMitigations())
	}
	if in.ShortestRtbhIpv4 != nil {
		out.ShortestRTBHIPv4 = v.toUint8("shortest_rtbh_ipv4", in.GetShortestRtbhIpv4(), "a prefix length, such as 32")
	}
	if in.ShortestRtbhIpv6 != nil {
		out.ShortestRTBHIPv6 = v.toUint8("shortest_rtbh_ipv6", in.GetShortestRtbhIpv6(), "a prefix length, such as 128")
	}
	if in.MaxRtbhRoutes != nil {
		out.MaxRTBHRoutes = int(in.GetMaxRtbhRoutes())
	}
	if in.MaxRemovedLinksPercent != nil {
		out.MaxRemovedLinksPercent = in.GetMaxRemovedLinksPercent()
	}
	if in.GetDefaultLifetime() != nil {
		out.DefaultLifetime = v.ParseDuration("default_lifetime", in.GetDefaultLifetime(), false)
	}
	if in.GetMaxLifetime() != nil {
		out.MaxLifetime = v.ParseDuration("max_lifetime", in.GetMaxLifetime(), false)
	}
	out.MaxOperatorLifetime = v.ParseDuration("max_operator_lifetime", in.GetMaxOperatorLifetime(), false)
	v.parseSafeguardLimits(&out, in)
	parseApprovalLimits(v, &out, in)
	return &out
}

// toUint8 converts n to a uint8. If n exceeds 255, it returns 0 and adds a violation whose remedy
// suggests the given example.
func (v *Violations) toUint8(field string, n uint32, example string) uint8 {
	if n > math.MaxUint8 {
		v.Add(field, fmt.Sprintf("%d is too large", n), "write "+example)
		return 0
	}
	return uint8(n)
}

// DocumentProto converts a document to its API form.
func DocumentProto(d inventory.Document) *pb.Document {
	switch x := d.(type) {
	case *inventory.Customer:
		return &pb.Document{Document: &pb.Document_Customer{Customer: customerProto(x)}}
	case *inventory.ProtectedBlock:
		return &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{
			Name: x.Name, Purpose: string(x.Kind), Prefixes: PrefixText(x.Prefixes), Note: x.Note,
		}}}
	case *inventory.Router:
		return &pb.Document{Document: &pb.Document_Router{Router: routerProto(x)}}
	case *inventory.Policy:
		return &pb.Document{Document: &pb.Document_Policy{Policy: policyProto(x)}}
	case *inventory.Safeguards:
		return &pb.Document{Document: &pb.Document_Safeguards{Safeguards: safeguardsProto(x)}}
	case *inventory.Detector:
		return &pb.Document{Document: &pb.Document_Detector{Detector: detectorProto(x)}}
	case *inventory.Upstream:
		return &pb.Document{Document: &pb.Document_Upstream{Upstream: upstreamProto(x)}}
	case *inventory.Profile:
		return &pb.Document{Document: &pb.Document_Profile{Profile: profileProto(x)}}
	case *inventory.Scrubber:
		return &pb.Document{Document: &pb.Document_Scrubber{Scrubber: scrubberProto(x)}}
	case *inventory.Network:
		return &pb.Document{Document: &pb.Document_Network{Network: &pb.Network{
			Name: x.Name, Aggregates: PrefixText(x.Aggregates), MitigateUnassigned: x.MitigateUnassigned,
		}}}
	default:
		return nil
	}
}

func customerProto(x *inventory.Customer) *pb.Customer {
	out := &pb.Customer{
		Id: string(x.ID), Name: x.Name, Official: PrefixText(x.Official), Within: string(x.Within),
		Contacts: x.Contacts, Tags: x.Tags, MaxMitigations: uint32(x.MaxMitigations), MaxRules: uint32(x.MaxRules),
		Mitigation: string(x.Mitigation), Services: servicesProto(x.Services), Detection: detectionProto(&x.Detection), Probe: x.Probe,
		ConnectionCapacity: uint32(x.ConnectionCapacity),
	}
	if x.Capacity != 0 {
		out.Capacity = rateText(x.Capacity)
	}
	if x.PacketCapacity != 0 {
		out.PacketCapacity = rateText(x.PacketCapacity)
	}
	if x.Circuit != (inventory.Circuit{}) {
		out.Circuit = &pb.Circuit{Name: x.Circuit.Name, Capacity: rateText(x.Circuit.Capacity)}
	}
	if m := x.Mail; len(m.To) > 0 || m.Language != "" || m.QuietHours != "" {
		out.Mail = &pb.Mail{To: m.To, Language: m.Language, QuietHours: m.QuietHours}
	}
	for _, p := range x.Ports {
		out.Ports = append(out.Ports, &pb.CustomerPort{Sflow: p.SFlow, Snmp: p.SNMP, Interface: p.Interface})
	}
	for _, v := range x.ManualVectors {
		out.ManualVectors = append(out.ManualVectors, string(v))
	}
	for _, w := range x.SelfService {
		out.SelfService = append(out.SelfService, string(w))
	}
	for _, l := range x.Links {
		out.Links = append(out.Links, LinkProto(l))
	}
	return out
}

// LinkProto converts a customer's link.
func LinkProto(l inventory.Link) *pb.Link {
	state := string(l.State)
	if l.State == inventory.LinkUnstated {
		state = "" // The default state is omitted from the API form.
	}
	return &pb.Link{Prefix: l.Prefix.String(), Pe: l.PE, Interface: l.Interface, Block: l.Block, State: state}
}

func routerProto(x *inventory.Router) *pb.Router {
	out := &pb.Router{
		Name: x.Name, Address: x.Address.String(), Port: uint32(x.Port), Asn: uint32(x.ASN), Group: x.Group,
		Validation: string(x.Validation), Profile: x.Profile, MaxPrefix: uint32(x.MaxPrefix),
		RulesPerSecond: uint32(x.RulesPerSecond), PasswordSecret: x.PasswordSecret, TtlSecurity: x.TTLSecurity,
		Multihop: uint32(x.Multihop), AcceptUntested: x.AcceptUntested, MaxEntries: uint32(x.MaxEntries),
		Clients: uint32(x.Clients), ClientProfile: x.ClientProfile, ExtraMatches: x.ExtraMatches, Provider: x.Provider,
	}
	out.TestPrefixes = PrefixText(x.TestPrefixes)
	if x.HoldTime != 0 {
		out.HoldTime = DurationProto(x.HoldTime)
	}
	if x.Kind() != wanted.FlowSpec {
		out.Carries = x.Kind().String()
	}
	if x.Kind() == wanted.Upstream {
		out.Group = ""
	}
	if x.DiscardIPv4.IsValid() {
		out.DiscardIpv4 = x.DiscardIPv4.String()
	}
	if x.DiscardIPv6.IsValid() {
		out.DiscardIpv6 = x.DiscardIPv6.String()
	}
	for _, f := range x.Families {
		out.Families = append(out.Families, FamilyName(f))
	}
	return out
}

// FamilyName returns the API name of an address family: "ipv4" or "ipv6".
func FamilyName(f flowspec.Family) string {
	if f == flowspec.IPv6 {
		return "ipv6"
	}
	return "ipv4"
}

func safeguardsProto(x *inventory.Safeguards) *pb.Safeguards {
	v4, v6 := uint32(x.WidestIPv4), uint32(x.WidestIPv6)
	pieces := uint32(x.MaxPieces)
	most := uint32(x.MaxMitigations)
	percent := x.MaxRemovedLinksPercent
	rtbh4 := uint32(x.ShortestRTBH(flowspec.IPv4))
	rtbh6 := uint32(x.ShortestRTBH(flowspec.IPv6))
	routes := uint32(x.RTBHRoutes())
	addresses := uint32(x.ApprovalAddresses)
	withdrawals := uint32(x.ApprovalWithdrawals)
	removals := uint32(x.UnapprovedRemovals())
	out := &pb.Safeguards{
		Name: x.Name, WidestIpv4: &v4, WidestIpv6: &v6, MaxPieces: &pieces, MaxMitigations: &most,
		DefaultLifetime: DurationProto(x.DefaultLifetime), MaxLifetime: DurationProto(x.MaxLifetime),
		MaxRemovedLinksPercent: &percent, ShortestRtbhIpv4: &rtbh4, ShortestRtbhIpv6: &rtbh6, MaxRtbhRoutes: &routes,
		ApprovalTimeout: DurationProto(x.ApproveTimeout()), ApprovalAddresses: &addresses, ApprovalWithdrawals: &withdrawals,
		ApprovalRemovals: &removals, BreakGlassLifetime: DurationProto(x.UnapprovedLifetime()),
		CanaryTime: DurationProto(x.CanaryFor()), CanaryRouter: x.CanaryRouter,
	}
	if x.MaxOperatorLifetime != 0 {
		out.MaxOperatorLifetime = DurationProto(x.MaxOperatorLifetime)
	}
	setSafeguardLimits(out, x)
	return out
}

func refProto(ref inventory.DocumentRef) *pb.DocumentRef {
	return &pb.DocumentRef{Kind: string(ref.Kind), Name: ref.Name}
}

// PlanProto converts the plan of an apply request, which lists the changes that the request would
// make, to its API form.
func PlanProto(p *decide.ApplyPlan) *pb.Plan {
	if p == nil {
		return nil
	}
	refs := func(list []inventory.DocumentRef) []*pb.DocumentRef {
		var out []*pb.DocumentRef
		for _, r := range list {
			out = append(out, refProto(r))
		}
		return out
	}
	ids := func(list []record.MitigationID) []string {
		var out []string
		for _, id := range list {
			out = append(out, FormatID(id))
		}
		return out
	}
	var resets []string
	for _, r := range p.Resets {
		resets = append(resets, r.Router+": "+r.Why)
	}
	var differences []*pb.Difference
	for _, d := range p.Differences {
		differences = append(differences, &pb.Difference{Document: refProto(d.Document), Field: d.Field, Was: d.Was, Now: d.Now})
	}
	return &pb.Plan{
		Differences: differences,
		Resets:      resets, GroupsGone: p.GroupsGone, GivesUp: p.GivesUp, Cautions: p.Cautions,
		Added: refs(p.Added), Changed: refs(p.Changed), Removed: refs(p.Removed), Unchanged: uint32(len(p.Unchanged)),
		LinksBefore: uint32(p.LinksBefore), LinksAfter: uint32(p.LinksAfter),
		LinksRemoved: PrefixText(p.LinksRemoved), ProtectedRemoved: PrefixText(p.ProtectedRemoved),
		RemovalsToAllow: uint32(p.RemovalsToAllow), Narrowed: ids(p.Narrowed), Ended: ids(p.Ended), Unenforced: ids(p.Unenforced),
	}
}

// DocumentKinds returns all document kinds, in the order in which documents are listed.
func DocumentKinds() []inventory.DocumentKind {
	return []inventory.DocumentKind{
		inventory.KindSafeguards, inventory.KindProtectedBlock, inventory.KindCustomer, inventory.KindRouter, inventory.KindUpstream,
		inventory.KindScrubber, inventory.KindPolicy, inventory.KindDetector, inventory.KindProfile, inventory.KindNetwork,
	}
}

// KindNames lists the document kinds for use in error messages.
const KindNames = "Customer, ProtectedBlock, Network, Router, Profile, Upstream, Scrubber, Policy, Safeguards or Detector"
