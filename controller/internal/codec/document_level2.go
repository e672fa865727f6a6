package codec

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// This file reads documents in the format of cluster levels 1 and 2, which has an explicit
// protobuf field for each struct field. Newer fields are missing here, because no cluster at those
// levels could store them.

// The following functions return the string values that document fields may have at any level. The
// index of a value is its number in the protobuf enum. A node stops when it reads an unknown value,
// so a new value needs a cluster level: add it to policy.LevelOf in policy/level.go.

func linkStates() []inventory.LinkState {
	return []inventory.LinkState{"", inventory.LinkInUse, inventory.LinkMoving, inventory.LinkClean, inventory.LinkUnstated}
}

func blockKinds() []inventory.BlockKind {
	return []inventory.BlockKind{
		"", inventory.BlockLinks, inventory.BlockInfrastructure, inventory.BlockCustomerEdge, inventory.BlockIXPLAN,
		inventory.BlockResolver, inventory.BlockController, inventory.BlockDetector,
	}
}

func validationModes() []inventory.Validation {
	return []inventory.Validation{"", inventory.ValidationIBGP9117, inventory.ValidationDisabled}
}

func (c *codec) unpackDocumentLevel2(d *raftv1.Document) inventory.Document {
	switch d := d.GetDocument().(type) {
	case *raftv1.Document_Customer:
		return c.unpackCustomer(d.Customer)
	case *raftv1.Document_ProtectedBlock:
		b := d.ProtectedBlock
		return &inventory.ProtectedBlock{
			Name:     b.GetName(),
			Kind:     enumToString(c, b.GetPurpose(), blockKinds(), "block kind"),
			Prefixes: c.unpackPrefixes(b.GetPrefixes()),
			Note:     b.GetNote(),
		}
	case *raftv1.Document_Router:
		return c.unpackRouter(d.Router)
	case *raftv1.Document_Policy:
		return c.unpackPolicy(d.Policy)
	case *raftv1.Document_Safeguards:
		s := d.Safeguards
		return &inventory.Safeguards{
			Name:                   s.GetName(),
			WidestIPv4:             convertInt[uint8](c, s.GetWidestIpv4()),
			WidestIPv6:             convertInt[uint8](c, s.GetWidestIpv6()),
			MaxPieces:              convertInt[int](c, s.GetMaxPieces()),
			MaxMitigations:         convertInt[int](c, s.GetMaxMitigations()),
			DefaultLifetime:        c.unpackDuration(s.GetDefaultLifetime()),
			MaxLifetime:            c.unpackDuration(s.GetMaxLifetime()),
			MaxRemovedLinksPercent: s.GetMaxRemovedLinksPercent(),
			ShortestRTBHIPv4:       convertInt[uint8](c, s.GetShortestRtbhIpv4()),
			ShortestRTBHIPv6:       convertInt[uint8](c, s.GetShortestRtbhIpv6()),
			MaxRTBHRoutes:          convertInt[int](c, s.GetMaxRtbhRoutes()),
			ApprovalTimeout:        c.unpackDuration(s.GetApprovalTimeout()),
			ApprovalAddresses:      convertInt[int](c, s.GetApprovalAddresses()),
			ApprovalWithdrawals:    convertInt[int](c, s.GetApprovalWithdrawals()),
			ApprovalRemovals:       convertInt[int](c, s.GetApprovalRemovals()),
			BreakGlassLifetime:     c.unpackDuration(s.GetBreakGlassLifetime()),
			CanaryTime:             c.unpackDuration(s.GetCanaryTime()),
			CanaryRouter:           s.GetCanaryRouter(),

			Widest:                      c.unpackWidestByAction(s.GetWidest()),
			MinConfidence:               unpackConfidence(s.GetMinConfidence()),
			MaxRules:                    convertInt[int](c, s.GetMaxRules()),
			OperatorShare:               s.GetOperatorShare(),
			SourceShare:                 s.GetSourceShare(),
			MaxStartsPerMinute:          convertInt[int](c, s.GetMaxStartsPerMinute()),
			MaxStartsPerMinutePerSource: convertInt[int](c, s.GetMaxStartsPerMinutePerSource()),
			MaxRulesPerMinute:           convertInt[int](c, s.GetMaxRulesPerMinute()),
			Quarantine:                  c.unpackThresholds(s.GetQuarantine()),
		}
	case *raftv1.Document_Detector:
		return &inventory.Detector{Name: d.Detector.GetName(), Trust: d.Detector.GetTrust(), Note: d.Detector.GetNote()}
	}
	c.failUnknown("document", "without a kind")
	return nil
}

func (c *codec) unpackPolicy(p *raftv1.Policy) *inventory.Policy {
	return &inventory.Policy{
		Name:           p.GetName(),
		Priority:       convertInt[int](c, p.GetPriority()),
		Vectors:        convertStrings[attack.Vector](p.GetVectors()),
		Customers:      convertStrings[inventory.CustomerID](p.GetCustomers()),
		Sources:        p.GetSources(),
		Tags:           p.GetTags(),
		MinRate:        flowspec.BytesPerSecond(p.GetMinRate()),
		MinPackets:     flowspec.PacketsPerSecond(p.GetMinPackets()),
		MinConfidence:  p.GetMinConfidence(),
		When:           p.GetWhen(),
		Mode:           inventory.Mode(p.GetMode()),
		MatchOn:        convertStrings[inventory.Hint](p.GetMatchOn()),
		MaxMatches:     convertInt[int](c, p.GetMaxMatches()),
		MaxMitigations: convertInt[int](c, p.GetMaxMitigations()),
		MaxPerHour:     convertInt[int](c, p.GetMaxPerHour()),
		Quorum:         convertInt[int](c, p.GetQuorum()),
		Aggregate:      c.unpackAggregate(p.GetAggregate()),
		Action:         c.unpackAction(p.GetAction()),
		Ladder:         mapSlice(p.GetLadder(), c.unpackStep),
		Quiet:          c.unpackDuration(p.GetQuiet()),
		Relax:          inventory.Relax(p.GetRelax()),
		Lifetime:       c.unpackDuration(p.GetLifetime()),
		Groups:         p.GetGroups(),
	}
}

func (c *codec) unpackCustomer(d *raftv1.Customer) *inventory.Customer {
	return &inventory.Customer{
		ID:             inventory.CustomerID(d.GetId()),
		Name:           d.GetName(),
		Official:       c.unpackPrefixes(d.GetOfficial()),
		Within:         inventory.CustomerID(d.GetWithin()),
		Contacts:       d.GetContacts(),
		Tags:           d.GetTags(),
		MaxMitigations: convertInt[int](c, d.GetMaxMitigations()),
		Services:       mapSlice(d.GetServices(), c.unpackService),
		MaxRules:       convertInt[int](c, d.GetMaxRules()),
		Mitigation:     inventory.Consent(d.GetMitigation()),
		ManualVectors:  convertStrings[attack.Vector](d.GetManualVectors()),
		SelfService:    convertStrings[inventory.SelfService](d.GetSelfService()),
		Links: mapSlice(d.GetLinks(), func(l *raftv1.Link) inventory.Link {
			return inventory.Link{
				Prefix: c.unpackPrefix(l.GetPrefix()), PE: l.GetPe(), Interface: l.GetInterface(), Block: l.GetBlock(),
				State: enumToString(c, l.GetState(), linkStates(), "link state"),
			}
		}),
	}
}

func (c *codec) unpackRouter(d *raftv1.Router) *inventory.Router {
	return &inventory.Router{
		Name:    d.GetName(),
		Address: c.unpackAddr(d.GetAddress()),
		Port:    convertInt[uint16](c, d.GetPort()),
		ASN:     flowspec.ASN(d.GetAsn()),
		Group:   d.GetGroup(),
		Families: mapSlice(d.GetFamilies(), func(f raftv1.Family) flowspec.Family {
			return convertEnum[flowspec.Family](c, f, raftv1.Family_name, "family")
		}),
		Validation:     enumToString(c, d.GetValidation(), validationModes(), "validation"),
		Profile:        d.GetProfile(),
		MaxPrefix:      convertInt[int](c, d.GetMaxPrefix()),
		RulesPerSecond: convertInt[int](c, d.GetRulesPerSecond()),
		PasswordSecret: d.GetPasswordSecret(),
		TTLSecurity:    d.GetTtlSecurity(),
		Multihop:       convertInt[uint8](c, d.GetMultihop()),
		Carries:        convertEnum[wanted.Kind](c, d.GetCarries(), raftv1.RouteKind_name, "kind of route"),
		DiscardIPv4:    c.unpackAddr(d.GetDiscardIpv4()),
		DiscardIPv6:    c.unpackAddr(d.GetDiscardIpv6()),
		AcceptUntested: d.GetAcceptUntested(),
		MaxEntries:     convertInt[int](c, d.GetMaxEntries()),
	}
}
