package qualify

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/config/profiledoc"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Target is the router to qualify, as described by its Router and Profile documents.
type Target struct {
	// Prefixes holds the router's test prefixes, for the address families that it is configured
	// for.
	Prefixes []netip.Prefix
	Profile  *profile.Profile

	router   *pb.Router
	document *pb.Profile // nil if the profile is built in
}

// LoadTarget fetches the Router document with the given name, and the router's profile. If the
// router has no usable test prefixes, it returns a Target without Prefixes and Profile.
func LoadTarget(ctx context.Context, documents pb.InventoryServiceClient, name string) (*Target, error) {
	router, err := documents.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: string(inventory.KindRouter), Name: name}})
	if err != nil {
		return nil, err
	}
	t := &Target{router: router.GetDocument().GetRouter()}
	for _, text := range t.router.GetTestPrefixes() {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, fmt.Errorf("cannot read the test prefix of %s: %w", name, err)
		}
		families := t.router.GetFamilies()
		if len(families) == 0 || slices.Contains(families, strings.ToLower(space.FamilyOf(p).String())) {
			t.Prefixes = append(t.Prefixes, netip.PrefixFrom(p.Addr(), p.Addr().BitLen()-inventory.TestAddressBits))
		}
	}
	if len(t.Prefixes) == 0 {
		return t, nil
	}
	profiles, err := documents.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: string(inventory.KindProfile)})
	if err != nil {
		return nil, err
	}
	for _, d := range profiles.GetDocuments() {
		if d.GetProfile().GetName() == t.router.GetProfile() {
			t.document = d.GetProfile()
		}
	}
	p, known := profiledoc.Lookup(t.router.GetProfile(), t.document)
	if !known {
		return nil, fmt.Errorf("cannot qualify %s: this tidegate version does not know its profile %q; use the same version as the nodes",
			name, t.router.GetProfile())
	}
	stated := inventory.Router{ExtraMatches: t.router.GetExtraMatches()}
	t.Profile = p.With(stated.ExtraComponents()...)
	return t, nil
}

// Checks converts the check results into their API messages.
func (t *Target) Checks(result *Result) (out []*pb.QualificationCheck) {
	for _, c := range result.Checks() {
		out = append(out, &pb.QualificationCheck{
			Name:      c.Name,
			Family:    strings.ToLower(c.Family.String()),
			Rules:     ruleTexts(c.Rules),
			Outcome:   string(c.Outcome),
			Detail:    attack.TruncateExplanation(c.Detail),
			Caveat:    c.Caveat,
			TooLong:   c.TooLong,
			Permitted: c.PermittedBy(t.Profile),
		})
	}
	return out
}

// Documents returns a Profile document with the measured restrictions, and a Router document that
// refers to it. It returns nil if no further restriction is needed. The profile is named after the
// router, so applying it does not change a profile that other routers share.
func (t *Target) Documents(result *Result, now time.Time) []*pb.Document {
	const (
		suffix      = "-measured"
		longestName = 64 // maximum length of a document name
	)
	r, added := result.Restrict(t.Profile, profiledoc.Restrictions(t.document))
	if !added {
		return nil
	}
	name := t.router.GetName()
	measured := &pb.Profile{
		Name:          name[:min(len(name), longestName-len(suffix))] + suffix,
		Base:          t.Profile.Base(),
		Without:       profiledoc.Names(r.Without),
		WithoutIpv4:   profiledoc.Names(r.WithoutIPv4),
		WithoutIpv6:   profiledoc.Names(r.WithoutIPv6),
		MaxRuleOctets: uint32(r.MaxRuleOctets),
		MaxRules:      uint32(r.MaxRules),
		Note:          fmt.Sprintf("measured on %s, %s", name, now.UTC().Format(time.DateOnly)),
	}
	router := proto.CloneOf(t.router)
	router.Profile = measured.GetName()
	return []*pb.Document{{Document: &pb.Document_Profile{Profile: measured}}, {Document: &pb.Document_Router{Router: router}}}
}
