package convert

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/config/userinput"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// StartRequest converts an operator's request to start a mitigation. It adds parse errors and the
// violations that decide.CheckStart finds to v.
func StartRequest(v *Violations, in *pb.StartRequest) *decide.StartRequest {
	out := &decide.StartRequest{
		Targets:    v.ParsePrefixes("targets", in.GetTargets()),
		Lifetime:   v.ParseDuration("lifetime", in.GetLifetime(), false),
		Groups:     slices.Clone(in.GetGroups()),
		BreakGlass: in.GetBreakGlass(),
	}
	family := space.FamilyOfFirst(out.Targets)
	texts := userinput.SplitMatches(in.GetMatch())
	if !v.AcceptOrRecordError("match", userinput.CheckSemicolons(in.GetMatch())) {
		texts = texts[:1]
	}
	if len(texts) > decide.MaxOrderedMatches {
		v.Add("match", "there are too many matches", fmt.Sprintf("write at most %d", decide.MaxOrderedMatches))
		texts = texts[:1]
	}
	out.Vector, out.Match = v.parseVectorAndMatch(texts[0], family)
	for _, text := range texts[1:] {
		if family != 0 {
			out.Others = append(out.Others, v.parseMatch("match", text, family))
		}
	}
	if out.Vector == "" || proto.Size(in.GetAction()) > 0 {
		// A request for a vector may omit the action, which then comes from the policy.
		out.Action = v.parseAction(in.GetAction())
	}
	v.addPolicyViolations(decide.CheckStart(out))
	return out
}

// PreparedProto returns the StartRequest with which an operator can start the rules that were
// prepared for an attack.
func PreparedProto(targets []netip.Prefix, match string, action attack.Action) *pb.StartRequest {
	return &pb.StartRequest{Targets: PrefixText(targets), Match: match, Action: ActionProto(action)}
}

// ChangeRequest converts a request to change a mitigation. Package policy later validates it
// against the existing mitigation.
func ChangeRequest(v *Violations, st *policy.State, in *pb.ChangeRequest) *decide.ChangeRequest {
	out := &decide.ChangeRequest{
		ID:         v.ParseMitigationID("id", in.GetId()),
		Targets:    v.ParsePrefixes("targets", in.GetTargets()),
		Lifetime:   v.ParseDuration("lifetime", in.GetLifetime(), false),
		BreakGlass: in.GetBreakGlass(),
	}
	family := space.FamilyOfFirst(out.Targets)
	if m, ok := st.Mitigation(out.ID); ok && len(out.Targets) == 0 {
		family = m.Family()
	}
	if in.Match != nil && family != 0 {
		vector, match := v.parseVectorAndMatch(in.GetMatch().GetValue(), family)
		out.Vector, out.Match = vector, &match
	}
	if proto.Size(in.GetAction()) > 0 {
		out.Action = v.parseAction(in.GetAction())
	}
	return out
}

// vectorKeyword is the first word of a match text that names an attack vector, as in "vector
// syn_flood". The vector is part of the text so that an older node rejects the request. Such a node
// would ignore a separate field, and match every packet.
const vectorKeyword = "vector"

// parseVectorAndMatch parses the match text of an operator request, which may start with "vector
// NAME". The conditions are parsed only if family is known.
func (v *Violations) parseVectorAndMatch(match string, family flowspec.Family) (vector attack.Vector, m flowspec.Match) {
	if words := strings.Fields(match); len(words) > 0 && words[0] == vectorKeyword {
		if len(words) == 1 {
			v.Add("match", "the vector name is missing", attack.VectorFix("write vector and", ""))
			return vector, m
		}
		vector, match = attack.Vector(words[1]), strings.Join(words[2:], " ")
	}
	if family != 0 {
		m = v.parseMatch("match", match, family)
	}
	return vector, m
}

// parseMatch parses a match expression. If the text does not state an address family, the given
// family of the targets applies.
func (v *Violations) parseMatch(field, s string, family flowspec.Family) flowspec.Match {
	s = strings.TrimSpace(s)
	if s == "" {
		return flowspec.Match{Family: family}
	}
	word := strings.ToLower(family.String())
	stated, _, _ := strings.Cut(s, " ")
	text, shift := s, 0
	if _, err := flowspec.ParseMatch(s); err != nil && !strings.EqualFold(stated, "ipv4") && !strings.EqualFold(stated, "ipv6") {
		text, shift = word+" "+s, len(word)+1
	}
	m, err := flowspec.ParseMatch(text)
	if err != nil {
		problem, fix := describeMatchError(err, shift)
		if one := userinput.JoinIntoOneMatch(s); one != "" && strings.Contains(s, ";") {
			problem = "only one match is possible here, without semicolons"
			fix = fmt.Sprintf("for one rule with all conditions, write %q", one)
		}
		v.Add(field, problem, fix)
	} else {
		v.AcceptOrRecordError(field, userinput.CheckConditions(m))
	}
	// A source prefix of /0 restricts nothing, so the safeguards must treat the rule like one
	// without a source.
	m.Components = slices.DeleteFunc(m.Components, func(c flowspec.Component) bool { return c.Type == flowspec.SourcePrefix && c.Prefix.Bits() == 0 })
	return m
}

// PrefixText returns the text form of each prefix in list.
func PrefixText(list []netip.Prefix) []string {
	out := make([]string, len(list))
	for i, p := range list {
		out[i] = p.String()
	}
	return out
}

// DurationProto converts a duration to its protobuf form.
func DurationProto(d time.Duration) *durationpb.Duration { return durationpb.New(d) }

// TimeProto converts a time to its protobuf form. It returns nil for the zero time.
func TimeProto(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// ExemptionProto converts a prefix that a mitigation exempts.
func ExemptionProto(e space.Exemption) *pb.Exemption {
	return &pb.Exemption{Prefix: e.Prefix.String(), Kind: string(e.Kind), Name: e.Name}
}

// MitigationProto converts a mitigation to its API form. From the cluster state s, it adds the
// receiving routers, the total rate limit, and the rules that other mitigations override.
func MitigationProto(s *policy.State, m *record.Mitigation) *pb.Mitigation {
	out := &pb.Mitigation{
		Id:          FormatID(m.ID),
		Customer:    string(m.Customer),
		Origin:      originText(m.Origin),
		Policy:      m.Policy,
		Vector:      string(m.Vector),
		Source:      m.Source,
		Replaces:    FormatID(m.Replaces),
		Targets:     PrefixText(m.Targets),
		Action:      ActionProto(m.Action),
		Rules:       make([]string, len(m.Rules)),
		Pieces:      PrefixText(m.Cut.Pieces),
		Unprotected: PrefixText(m.Cut.Unprotected),
		Rounded:     m.Cut.Rounded,
		Notes:       slices.Concat(m.RouteNotes(), m.Notes),
		Groups:      m.Groups,
		Lifetime:    DurationProto(m.Lifetime),
		Created:     TimeProto(m.Created),
		Expires:     TimeProto(m.Expires),
		By:          string(m.By),
		ReasonCode:  string(m.Reason.Code),
		Reason:      display.RoundRatesUnlessQuoted(string(m.By), m.Reason.Text),
		Phase:       PhaseText(m.Phase),
		End:         string(m.End),
		EndedAt:     TimeProto(m.EndedAt),
		EndedBy:     string(m.EndedBy),
		EndNote:     m.EndNote,
		FalseAlarm:  m.FalseAlarm,
		Changed:     uint64(m.Changed),
		NearMisses:  nearMissesProto(m.NearMisses),

		ScrubberFallback: m.FallbackText(),
	}
	_, byCustomer := m.By.Scope()
	out.OnRequest = byCustomer || m.Policy == "" && m.Vector == "" && len(m.Causes) == 0
	for i, r := range m.Rules {
		out.Rules[i] = RuleText(m.Action, &r)
		if by := overridingMitigation(s, m, &r); by != 0 {
			out.Overridden = append(out.Overridden, &pb.Override{Rule: out.Rules[i], By: FormatID(by)})
		}
	}
	for _, e := range m.Cut.Exempt {
		out.Exempt = append(out.Exempt, ExemptionProto(e))
	}
	for _, c := range m.Causes {
		out.Causes = append(out.Causes, &pb.Cause{Source: c.Source, AttackId: c.AttackID, Since: TimeProto(c.Since)})
	}
	if m.Announced() || m.Phase == record.Pending {
		// For a pending mitigation, list the routers that would receive it.
		out.Routers = s.Receivers(m)
	}
	routers, clients := s.Enforcing(out.GetRouters())
	acting := routers + clients
	if acting != len(out.GetRouters()) {
		out.RouterCount = uint32(acting)
	}
	setRuleFields(out, m)
	setRateFields(out, m, acting)
	setLifecycleFields(out, s, m)
	setCollateralFields(out, m)
	setApprovalFields(out, m)
	return out
}

// overridingMitigation returns the ID of the mitigation that overrides rule r of mitigation m, or 0
// if there is none. Another mitigation overrides the rule if its own rules cover it, or if it
// shares the route and its different actions are the ones announced.
func overridingMitigation(s *policy.State, m *record.Mitigation, r *flowspec.Rule) record.MitigationID {
	for _, o := range m.Overlaps {
		if o.Kind == record.OverlapCovered && m.Announced() && o.Rule.Equal(*r) {
			return o.With
		}
	}
	route, ok := s.Route(m.Action.Key(r))
	if !ok || m.ID == 0 || !slices.Contains(route.Owners, m.ID) {
		return 0
	}
	if route.Owners[0] == m.ID || slices.Equal(route.Rule.Actions, r.Actions) {
		return 0
	}
	return route.Owners[0]
}

// setRuleFields sets the fields that describe the rules of m in parts: Offline, Matches and
// RateShares.
func setRuleFields(out *pb.Mitigation, m *record.Mitigation) {
	var distinct []flowspec.Match
	matchesAll := false
	for _, r := range m.Rules {
		if share := RateShare(m, &r); share != "" {
			out.RateShares = append(out.RateShares, &pb.RateShare{Match: r.Match.String(), Rate: share})
		}
		dst, ok := r.Match.Destination()
		if !ok {
			continue
		}
		// The destination is the first component (RFC 8955 section 4.2).
		rest := flowspec.Match{Family: r.Match.Family, Components: r.Match.Components[1:]}
		switch {
		case len(rest.Components) == 0:
			matchesAll = true
			if m.Action.Kind == attack.Discard || m.Action.GivesUp() {
				out.Offline = append(out.Offline, dst.String())
			}
		case !slices.ContainsFunc(distinct, rest.Equal):
			distinct = append(distinct, rest)
			out.Matches = append(out.Matches, strings.TrimPrefix(r.Match.String(), "dst "+dst.String()+" "))
		}
	}
	if matchesAll {
		out.Matches = nil
	}
	if len(m.Rules) == 0 && m.Action.GivesUp() { // The blackhole is lifted at the moment.
		out.Offline = out.GetPieces()
	}
}

// RateShare returns the limit of rule r of mitigation m if several rules share the limit of m, and
// otherwise "".
func RateShare(m *record.Mitigation, r *flowspec.Rule) string {
	if m.Action.Limit() == 0 || len(m.Rules) < 2 {
		return ""
	}
	var rate float64
	for _, a := range r.Actions {
		rate += float64(a.Rate)
	}
	return m.Action.RateText(rate)
}

// setRateFields sets two fields of a mitigation's API message: the highest rate limit of any one
// rule, and the total of all rules' limits multiplied by the number of routers.
func setRateFields(out *pb.Mitigation, m *record.Mitigation, routers int) {
	var sum, most float64
	for _, r := range m.Rules {
		for _, a := range r.Actions {
			sum += float64(a.Rate)
			most = max(most, float64(a.Rate))
		}
	}
	if most == 0 {
		return
	}
	out.RatePerRule = m.Action.RateText(most)
	if routers > 0 {
		out.RateTotal = m.Action.RateText(sum * float64(routers))
	}
}

// ReceivingRouters returns the routers that receive routes of kind k and family f for the given
// router groups. An empty list of groups selects all groups.
func ReceivingRouters(s *policy.State, k wanted.Kind, groups []string, f flowspec.Family) []*inventory.Router {
	var out []*inventory.Router
	for r := range s.Routers() {
		if r.Hears(k, groups, f) {
			out = append(out, r)
		}
	}
	return out
}

func originText(o record.Origin) string {
	switch o {
	case record.FromPolicy:
		return "policy"
	case record.FromOperator:
		return "operator"
	default:
		return ""
	}
}

// PhaseText returns the API name of a mitigation phase.
func PhaseText(p record.Phase) string {
	switch p {
	case record.Active:
		return pb.PhaseActive
	case record.Over:
		return pb.PhaseOver
	case record.Ending:
		return pb.PhaseEnding
	case record.Pending:
		return pb.PhasePending
	default:
		return ""
	}
}
