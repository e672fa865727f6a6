package convert

import (
	"github.com/tidegate/tidegate/internal/config/profiledoc"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func profileFromProto(in *pb.Profile) *inventory.Profile {
	r := profiledoc.Restrictions(in)
	return &inventory.Profile{
		Name:          in.GetName(),
		Base:          in.GetBase(),
		Without:       r.Without,
		WithoutIPv4:   r.WithoutIPv4,
		WithoutIPv6:   r.WithoutIPv6,
		MaxRuleOctets: r.MaxRuleOctets,
		MaxRules:      r.MaxRules,
		Note:          in.GetNote(),
	}
}

func profileProto(d *inventory.Profile) *pb.Profile {
	return &pb.Profile{
		Name:          d.Name,
		Base:          d.Base,
		Without:       profiledoc.Names(d.Without),
		WithoutIpv4:   profiledoc.Names(d.WithoutIPv4),
		WithoutIpv6:   profiledoc.Names(d.WithoutIPv6),
		MaxRuleOctets: uint32(d.MaxRuleOctets),
		MaxRules:      uint32(d.MaxRules),
		Note:          d.Note,
	}
}

// ProfileRestrictions returns the named Profile document without its note. It is for clients that
// derive rules and must know what the routers support. It returns nil for a built-in profile.
func ProfileRestrictions(st *policy.State, name string) *pb.Profile {
	doc, _ := st.Document(inventory.DocumentRef{Kind: inventory.KindProfile, Name: name})
	d, ok := doc.(*inventory.Profile)
	if !ok {
		return nil
	}
	out := profileProto(d)
	out.Note = ""
	return out
}
