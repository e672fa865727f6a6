package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// suggestTimeout is how long Suggest waits for the flow store.
const suggestTimeout = 8 * time.Second

// newRefiner returns the Refiner that improves the rules for signals with data from the flow store.
// It returns nil if refinement is disabled or the flow store provides no samples.
func (s *Server) newRefiner() *analyzer.Refiner {
	if _, ok := s.deps.Flows.(flow.Sampler); !ok || s.cfg.NoRefinement {
		return nil
	}
	cluster := analyzer.Cluster{State: s.ctrl.State, Leads: func() bool {
		_, self, _ := s.ctrl.Leader()
		return self
	}}
	deps := analyzer.Deps{Cluster: cluster, Scheduler: s.scheduler, Incidents: s.deps.Traffic, Logger: s.log}
	return analyzer.NewRefiner(deps, (&signalService{Server: s}).submitWithCollateralEstimates)
}

// Suggest derives mitigation rules for the targets from this node's flow store. If all targets are
// link or backbone addresses, it suggests access lists instead.
func (s *mitigationService) Suggest(ctx context.Context, req *pb.SuggestRequest) (*pb.SuggestResponse, error) {
	v := &convert.Violations{}
	targets := v.ParsePrefixes("targets", req.GetTargets())
	if len(targets) > MaxBatch {
		v.Add("targets", "there are too many targets", "specify a prefix that contains them")
	}
	if req.GetSince().AsDuration() < 0 {
		v.Add("since", "it is negative", "specify how long ago the attack began, such as 45m")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	st := s.ctrl.State()
	fullUpstream := s.deps.Traffic.FullUpstreamFor(st, targets, s.deps.Now())
	// A request with inventory_only must fail for link addresses. Otherwise the client would print
	// commands that start rules toward a link.
	if _, onlyLinks := groupByLink(st, targets); onlyLinks && !req.GetInventoryOnly() {
		out := s.suggestAccessLists(ctx, st, req, targets)
		out.FullUpstream = fullUpstream
		return out, nil
	}
	victim, err := impact.RequestFor(st, targets, "")
	if err != nil {
		fix := "name official addresses of one customer and address family, or only link and backbone addresses"
		if fullUpstream != "" {
			fix = "the transit circuit is full, so send the provider the output of tidegate upstream request " + fullUpstream
		}
		v.Add("targets", err.Error(), fix)
		return nil, v.Err()
	}
	out := s.newSuggestResponse(st, victim)
	out.FullUpstream = fullUpstream
	if req.GetInventoryOnly() {
		return out, nil
	}
	result, unknown := s.deriveSuggestion(ctx, st, req, victim)
	out.Unknown = unknown
	if unknown == "" {
		out.Suggestion = result.Proto(victim.Targets)
	}
	return out, nil
}

// newSuggestResponse returns a SuggestResponse with the fields that come from the inventory.
func (s *Server) newSuggestResponse(st *policy.State, victim *impact.Request) *pb.SuggestResponse {
	out := &pb.SuggestResponse{
		Targets: convert.PrefixText(victim.Targets), Exempt: convert.PrefixText(victim.Exempt), CapacityBitsPerSecond: victim.Capacity, Read: s.readInfo(st),
	}
	for _, t := range victim.Without {
		out.UnsupportedComponents = append(out.UnsupportedComponents, uint32(t))
	}
	for _, r := range victim.Routers {
		out.Profiles = append(out.Profiles, r.Profile.Name)
		if document := convert.ProfileRestrictions(st, r.Profile.Name); document != nil {
			out.ProfileDocuments = append(out.ProfileDocuments, document)
		}
	}
	return out
}

// deriveSuggestion analyses the victim's flows and returns the suggested rules, or the reason why
// the analysis is unavailable.
func (s *Server) deriveSuggestion(ctx context.Context, st *policy.State, req *pb.SuggestRequest, victim *impact.Request) (*impact.Suggestion, string) {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		return nil, noFlowStore + ": set flows in its config file, or use a capture (--pcap)"
	}
	now := s.deps.Now()
	victim.Reported = s.firstReportTime(st, &record.Mitigation{Targets: victim.Targets})
	if since := req.GetSince().AsDuration(); since > 0 {
		victim.Reported = now.Add(-since)
	}
	return analyzer.RunQuery(ctx, s.suggestLimiter, func() (*impact.Suggestion, error) {
		if req.GetSince().AsDuration() > 0 {
			// The operator's start time implies a different baseline of normal traffic, so the
			// query session that is shared for this attack cannot be used.
			return impact.NewSession(store).Derive(ctx, victim, now)
		}
		return s.scheduler.Session(victim.Targets, victim.Reported).Derive(ctx, victim, now)
	})
}

// maxFilteredLinks is the maximum number of links in one access list. Each link needs about ten
// entries, and the list has 1,000 entry numbers on Nokia SR OS.
const maxFilteredLinks = 100

// parallelLinks is the number of links analysed concurrently. It leaves one of the four slots for
// flow store queries free for other operators.
const parallelLinks = 3

// attackedLink is a link and its attacked addresses. A prefix of a protected block, such as the
// backbone, is treated like a link without a customer.
type attackedLink struct {
	space.Exemption
	targets []netip.Prefix
}

// linkContaining returns the customer link that contains the whole target, and reports whether
// there is one.
func linkContaining(st *policy.State, target netip.Prefix) (space.Exemption, bool) {
	l := st.Lookup(target.Addr())
	return l.Protection, l.Protected && l.Protection.Kind == space.ExemptLink && space.Inside(target, l.Protection.Prefix)
}

// groupByLink returns the links of the targets in the order of their first target, and whether
// every target is in a link.
func groupByLink(st *policy.State, targets []netip.Prefix) (found []attackedLink, onlyLinks bool) {
	onlyLinks = len(targets) > 0
	index := map[netip.Prefix]int{}
	for _, target := range targets {
		link, ok := impact.ProtectedPrefixOf(st, target)
		if !ok {
			onlyLinks = false
			continue
		}
		i, known := index[link.Prefix]
		if !known {
			i = len(found)
			index[link.Prefix] = i
			found = append(found, attackedLink{Exemption: link})
		}
		found[i].targets = space.Fewest(append(found[i].targets, target))
	}
	return found, onlyLinks
}

// attackedLinkTargets returns the targets of the current attacks on links, in address order. The
// second result lists the links that it skipped because their traffic may be legitimate or was
// marked as not an attack. An access list covers a skipped link only if the user names it.
func (s *Server) attackedLinkTargets(st *policy.State) (targets, skipped []netip.Prefix) {
	for _, row := range s.deps.Traffic.AllMergedAttacks(st, "", s.deps.Now()) {
		doubtfulWithoutHarm := row.Doubtful && !row.Harmful && !row.Hit
		mayBeLegitimate := row.Harmless || doubtfulWithoutHarm
		if row.TargetsUnassignedSpace() || (!row.Link.IsValid() && !row.TargetsInfrastructure()) {
			continue
		}
		in := s.deps.Traffic.Incident(s.deps.Traffic.IncidentOf(&row), false)
		if mayBeLegitimate || in.GetMark().GetNotAnAttack() {
			links, _ := groupByLink(st, row.Targets)
			for _, link := range links {
				skipped = append(skipped, link.Prefix)
			}
		} else {
			targets = append(targets, row.Targets...)
		}
	}
	return space.Outermost(targets), space.Outermost(skipped)
}

// suggestAccessLists derives attack signatures for each link from that link's traffic, and renders
// one access list for all links in each supported format.
func (s *Server) suggestAccessLists(ctx context.Context, st *policy.State, req *pb.SuggestRequest, targets []netip.Prefix) *pb.SuggestResponse {
	wanted, _ := groupByLink(st, targets)
	reported, skipped := s.attackedLinkTargets(st)
	attacked, _ := groupByLink(st, slices.Concat(targets, reported))
	if req.GetAllAttackedLinks() {
		wanted = attacked
	}
	first, _ := impact.LinkRequest(st, wanted[0].targets)
	out := s.newSuggestResponse(st, first)
	out.Targets = nil
	var attacks []acl.Attack
	out.Links, attacks = s.suggestForLinks(ctx, st, req, wanted)
	for _, one := range out.GetLinks() {
		out.Targets = append(out.Targets, one.GetTargets()...)
	}
	why := out.GetLinks()[0].GetNotCovered()
	if !slices.ContainsFunc(out.GetLinks(), func(l *pb.LinkSuggestion) bool { return l.GetSuggestion() != nil }) {
		out.Unknown = why
		return out
	}
	out.Suggestion = cmp.Or(out.GetLinks()[0].GetSuggestion(), &pb.Suggestion{Verdict: "too_few_samples", Notes: []string{why}})
	out.Link = out.GetLinks()[0].GetLink()
	if others := len(attacked) - len(wanted); others > 0 {
		note := fmt.Sprintf("the access list omits %s, and an interface accepts only one list: add --all-links",
			format.Plural(others, "other attacked link"))
		out.Suggestion.Notes = append(out.Suggestion.Notes, note)
	}
	for _, link := range skipped {
		if !slices.ContainsFunc(attacked, func(l attackedLink) bool { return l.Prefix == link }) {
			note := fmt.Sprintf("the access list omits %s, whose traffic may be legitimate: "+
				"name it in tidegate mitigation suggest to filter it", link)
			out.Suggestion.Notes = append(out.Suggestion.Notes, note)
		}
	}
	for _, f := range acl.Formats() {
		text := acl.PrintAttacks(f, attacks)
		if len(attacks) == 1 && !req.GetAllAttackedLinks() {
			text = acl.PrintAttack(f, attacks[0])
		}
		if text != "" {
			out.AccessLists = append(out.AccessLists, &pb.AccessList{Format: string(f), Text: text})
		} else if acl.PrintAttacks(acl.NFTables, attacks) != "" {
			out.Suggestion.Notes = append(out.Suggestion.Notes, fmt.Sprintf("there is no access list for %s, which cannot express these signatures", f))
		}
	}
	for router := range st.RuleTables() {
		name := router.Profile
		if p := st.Profile(router); p != nil {
			// The format of an access list depends on the vendor, which the base profile
			// identifies.
			name = p.Base()
		}
		if !slices.Contains(out.GetProfiles(), name) {
			out.Profiles = append(out.Profiles, name)
		}
	}
	return out
}

// suggestForLinks returns a suggestion for each link, and each link's entries for the common access
// list. A link that cannot be analysed gets a warning, and does not affect the other links.
func (s *Server) suggestForLinks(ctx context.Context, st *policy.State, req *pb.SuggestRequest, all []attackedLink) ([]*pb.LinkSuggestion, []acl.Attack) {
	results := make([]*pb.LinkSuggestion, len(all))
	parts := make([]acl.Attack, len(all))
	var group errgroup.Group
	group.SetLimit(parallelLinks)
	for i, link := range all {
		group.Go(func() error {
			one := &pb.LinkSuggestion{Link: link.Prefix.String(), Targets: convert.PrefixText(link.targets)}
			if link.Kind == space.ExemptLink {
				one.Customer = link.Name
			}
			if i < maxFilteredLinks {
				one.Suggestion, parts[i], one.NotCovered = s.suggestForLink(ctx, st, req, link)
			} else {
				one.NotCovered = fmt.Sprintf("one list covers at most %d links, so filter their block with tidegate links filter", maxFilteredLinks)
			}
			if one.GetNotCovered() != "" {
				parts[i] = acl.Attack{Targets: link.targets, Checked: []string{"WARNING: this link is not covered: " + one.GetNotCovered() + "."}}
			}
			results[i] = one
			return nil
		})
	}
	_ = group.Wait() // Failures are recorded in results.
	return results, parts
}

// suggestForLink returns the suggestion for one link, and the link's entries for the common access
// list. If the analysis fails or the entries would discard nothing, the third result gives the
// reason.
func (s *Server) suggestForLink(ctx context.Context, st *policy.State, req *pb.SuggestRequest, link attackedLink) (*pb.Suggestion, acl.Attack, string) {
	victim, _ := impact.LinkRequest(st, link.targets)
	result, unknown := s.deriveSuggestion(ctx, st, req, victim)
	if unknown != "" {
		return nil, acl.Attack{}, unknown
	}
	suggestion, part := result.LinkProto(victim)
	if acl.PrintAttack(acl.NFTables, part) == "" {
		// This format expresses every signature that any other does.
		return suggestion, part, "the flows show no attack that an access list can separate from legitimate traffic"
	}
	// EOS expresses the fewest signatures. Without lengths and TCP flags, fewer floods can be
	// separated.
	if slices.ContainsFunc(part.Signatures, func(m flowspec.Match) bool { return !acl.Expresses(acl.EOS, m) }) {
		victim.Without = append(victim.Without, flowspec.PacketLength, flowspec.TCPFlags)
		if simpler, unknown := s.deriveSuggestion(ctx, st, req, victim); unknown == "" {
			part.Simpler = simpler.Matches()
		}
	}
	return suggestion, part, ""
}
