package webui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// attackPage returns the page of a mitigation that belongs to no attack incident, such as a
// permanent rule. For other mitigations, it redirects to the incident.
func attackPage() *page {
	return &page{
		path: "/attacks/{id}", file: "attack.tmpl", tab: "now", redirect: incidentURLForMitigation, show: showAttack,
		actions: map[string]action{"/attacks/{id}/withdraw": handleWithdraw, "/attacks/{id}/extend": handleExtend},
	}
}

// incidentURLForMitigation returns the URL of the incident to which the requested mitigation
// belongs, or "" if there is none. It ignores errors, because the mitigation's own page then shows
// them.
func incidentURLForMitigation(ctx context.Context, api *API, r *http.Request) string {
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: r.PathValue("id")})
	if err != nil {
		return ""
	}
	m := got.GetMitigation()
	current, _ := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Mitigation: m.GetId(), Overlapping: m.GetPhase() != pb.PhaseOver, Limit: shortAttackLimit})
	for _, a := range current.GetAttacks() {
		answers := a.GetMitigation() == m.GetId() || utcTime(m.GetCreated()).After(utcTime(a.GetFirstReported()))
		sameVictim := a.GetCustomer() == m.GetCustomer() && a.GetLink() == ""
		if answers && sameVictim && a.GetIncident() != "" {
			return "/incidents/" + a.GetIncident() + "?rule=" + m.GetId()
		}
	}
	past, _ := api.Traffic.GetAttack(ctx, &pb.GetAttackRequest{Mitigation: m.GetId()})
	if id := past.GetIncident().GetId(); id != "" {
		return "/incidents/" + id + "?rule=" + m.GetId()
	}
	return ""
}

// attackView holds the data that the templates show for one mitigation.
type attackView struct {
	M        *pb.Mitigation
	At       time.Time
	Staff    bool // true if the user is not a customer
	Customer *pb.Customer
	Now      attackStats
	Would    mitigationEffects
	Summary  *pb.TrafficSummary
	Curve    plot.Curve
	// Listed holds up to maxRecentRows attacks on the mitigation's targets. Until the mitigation
	// has ended, it includes attacks that another mitigation handles.
	Listed      []*pb.Attack
	ListedAll   int
	Stale       bool // true if the attack list is outdated
	Routers     []routerEnforcement
	Enforcing   int
	Receiving   int // number of routers that have a BGP session
	Since, Ends time.Time
	// Next is the next escalation step, or nil.
	Next *pb.Step
	May  struct{ Change, Extend, Withdraw, Except bool }
	// Holders names the staff roles that may withdraw a mitigation, as display text.
	Holders string
	// Provider is a provider at which the user can blackhole the targets, preferably one whose
	// circuit is full. It is nil if there is none.
	Provider *pb.UpstreamStatus
	// Blackholers names the providers that discard all traffic to the targets. It is empty if none
	// does.
	Blackholers string
	// Asks names the providers that the next escalation step would ask to discard traffic. That
	// step is taken only once a circuit to one of them is full. Asks is empty if the step involves
	// no provider.
	Asks string
}

// routerEnforcement summarises the state and the counters of a mitigation's rules on one router.
type routerEnforcement struct {
	Name    string
	State   pb.EvidenceState
	Reports bool // true if the router reports counters
	Lost    bool // true if the router has no BGP session
	// Counted is true if the counters of at least one rule are known.
	Counted   bool
	Detail    string
	Packets   uint64
	Discarded uint64
	LastHit   *time.Time
}

func showAttack(ctx context.Context, api *API, r *pageRequest) (any, error) {
	return buildAttackView(ctx, api, r, r.PathValue("id"))
}

// buildAttackView collects the data of the mitigation with the given ID: its attacks, traffic and
// routers, and the actions that the user may perform on it.
func buildAttackView(ctx context.Context, api *API, r *pageRequest, id string) (*attackView, error) {
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id, WithEvidence: api.User.CustomerID() == ""})
	if err != nil {
		return nil, err
	}
	m := got.GetMitigation()
	v := &attackView{M: m, At: r.Now, Staff: r.Status != nil, Would: mitigationEffectsOf(m, nil, nil), Since: utcTime(m.GetCreated()), Ends: utcTime(display.ExpectedEnd(m)), Routers: enforcementByRouter(m, got.GetEvidence())}
	if v.Customer, err = fetchCustomer(ctx, api, m.GetCustomer()); err != nil {
		return nil, err
	}
	attacks, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Mitigation: id, Overlapping: m.GetPhase() != pb.PhaseOver, Limit: maxAttacks})
	if err != nil {
		return nil, err
	}
	v.Listed = firstN(maxRecentRows, attacks.GetAttacks())
	v.ListedAll = len(attacks.GetAttacks())
	v.Stale = health.IsStale(attacks, r.Now)
	v.Now = sumAttacks(filter(attacks.GetAttacks(), func(a *pb.Attack) bool { return a.GetMitigation() == m.GetId() })...)
	var t *pb.GetTrafficResponse
	if v.Curve, t, err = fetchTrafficCurve(ctx, api, &pb.GetTrafficRequest{Mitigation: id, Last: durationpb.New(sparklineSpan), History: m.GetPhase() == pb.PhaseOver}); err != nil {
		return nil, err
	}
	v.Curve.Marks, v.Summary = historyPlotMarks(m), t.GetSummary()
	if v.Now.Effect == nil {
		v.Now.Effect = t.GetEffect()
	}
	v.Now = v.Now.forMitigation(m.GetId())
	for i, router := range v.Routers {
		if _, lost := r.LostRouters[router.Name]; lost {
			v.Routers[i].Lost = true
		} else {
			v.Receiving++
		}
	}
	v.Enforcing = len(filter(v.Routers, routerEnforcement.enforces))
	v.May.Extend, v.May.Withdraw = api.mayExtendAndWithdraw(m)
	running := m.GetPhase() != pb.PhaseOver && m.GetPhase() != pb.PhasePending
	v.May.Except = m.GetPolicy() != "" && running && api.May(pb.MitigationService_RemoveException_FullMethodName)
	v.May.Change = api.May(pb.MitigationService_Change_FullMethodName)
	v.Holders = staffRolesAllowed(pb.MitigationService_Withdraw_FullMethodName)
	if m.GetAction().GetUpstream() == "" && api.May(pb.MitigationService_Start_FullMethodName) {
		all, err := listUpstreams(ctx, api)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, (*pb.UpstreamStatus).GetRefusesBlackholes)
		if len(all) > 0 {
			v.Provider = all[0]
		}
	}
	if len(m.GetRules()) > 0 {
		// A blackhole at a provider is suspended from time to time, to test whether the attack
		// continues. The mitigation then has no rules.
		all, _ := display.Providers(m.GetAction())
		v.Blackholers = strings.Join(all, ", ")
	}
	if ladder, next := m.GetLadder(), int(m.GetNext()); 0 < next && next <= len(ladder) {
		v.Next = ladder[next-1]
		v.Asks = strings.Join(providerNames(v.Next.GetAction()), " or ")
		if v.Next.GetAction().GetDivert() {
			v.Asks = "a transit provider"
		}
	}
	return v, nil
}

// historyPlotMarks returns the plot marks for the last three events that started, changed or ended
// the rules of mitigation m.
func historyPlotMarks(m *pb.Mitigation) []plot.Mark {
	var out []plot.Mark
	for _, e := range m.GetHistory() {
		switch e.GetWhat() {
		case "started", "escalated", "relaxed", "narrowed", "revised", "ended":
			out = append(out, plot.Mark{At: utcTime(e.GetAt()), Text: m.GetId() + " " + e.GetWhat()})
		}
	}
	return out[max(0, len(out)-3):]
}

// enforces reports whether the router's counters confirm that the rules are installed.
func (e routerEnforcement) enforces() bool {
	return e.State == pb.EvidenceState_EVIDENCE_STATE_INSTALLED || e.State == pb.EvidenceState_EVIDENCE_STATE_HITTING
}

// Badge returns the badge for the state of the rules on the router.
func (e routerEnforcement) Badge() badge {
	switch {
	case e.enforces():
		return badge{"", "Enforces"}
	case e.Lost:
		return badge{"hurt", "No BGP session"}
	case e.State == pb.EvidenceState_EVIDENCE_STATE_ACCEPTED:
		return badge{"no", "Accepted, no match yet"}
	case e.State == pb.EvidenceState_EVIDENCE_STATE_REFUSED:
		return badge{"off", "Not enforced"}
	case e.State == pb.EvidenceState_EVIDENCE_STATE_ABSENT:
		return badge{"off", "Not installed"}
	case e.Reports:
		return badge{"no", "Unknown"}
	default:
		return badge{"no", "No counters"}
	}
}

// Count formats n, which is one of the router's counters summed over all rules. If the counters of
// some rule are unknown, n is shown as a lower bound, or as "unknown" if it is zero.
func (e routerEnforcement) Count(n uint64) string {
	switch {
	case e.Counted && e.State != pb.EvidenceState_EVIDENCE_STATE_UNKNOWN:
		return formatCount(n)
	case n > 0:
		return "≥ " + formatCount(n)
	default:
		return unknown
	}
}

// enforcementByRouter returns one entry for each router, sorted by name. An entry has the sum of
// the counters of all rules, and the worst of their states.
func enforcementByRouter(m *pb.Mitigation, rules []*pb.RuleOnRouters) []routerEnforcement {
	byName := make(map[string]*routerEnforcement)
	var out []*routerEnforcement
	for _, name := range m.GetRouters() {
		e := &routerEnforcement{Name: name, State: -1}
		byName[name] = e
		out = append(out, e)
	}
	for _, rule := range rules {
		for _, evidence := range rule.GetRouters() {
			e := byName[evidence.GetRouter()]
			if e == nil {
				e = &routerEnforcement{Name: evidence.GetRouter(), State: -1}
				byName[e.Name] = e
				out = append(out, e)
			}
			if e.State < 0 || isWorseEnforcementState(evidence.GetState(), e.State) {
				e.State, e.Detail = evidence.GetState(), evidence.GetDetail()
			}
			e.Reports = e.Reports || evidence.GetReported() != nil
			e.Counted = e.Counted || evidence.GetState() >= pb.EvidenceState_EVIDENCE_STATE_ACCEPTED
			e.Packets += evidence.GetPackets()
			e.Discarded += evidence.GetDiscardedPackets()
			if hit := evidence.GetLastHit(); hit != nil && (e.LastHit == nil || hit.AsTime().After(*e.LastHit)) {
				t := hit.AsTime()
				e.LastHit = &t
			}
		}
	}
	all := make([]routerEnforcement, len(out))
	for i, e := range out {
		e.State = max(e.State, pb.EvidenceState_EVIDENCE_STATE_UNKNOWN)
		all[i] = *e
	}
	slices.SortFunc(all, func(x, y routerEnforcement) int { return cmp.Compare(x.Name, y.Name) })
	return all
}

// isWorseEnforcementState reports whether state x takes precedence over state y in a router's summary,
// which shows the worst state of its rules. HITTING counts as worse than INSTALLED only so that the
// summary shows that some rule matches packets, even if others do not.
func isWorseEnforcementState(x, y pb.EvidenceState) bool {
	order := func(s pb.EvidenceState) int {
		return slices.Index([]pb.EvidenceState{
			pb.EvidenceState_EVIDENCE_STATE_REFUSED, pb.EvidenceState_EVIDENCE_STATE_ABSENT, pb.EvidenceState_EVIDENCE_STATE_UNKNOWN,
			pb.EvidenceState_EVIDENCE_STATE_ACCEPTED, pb.EvidenceState_EVIDENCE_STATE_HITTING, pb.EvidenceState_EVIDENCE_STATE_INSTALLED,
		}, s)
	}
	return order(x) < order(y)
}

// mitigationStateToken identifies the version of a mitigation for which a form was rendered. The
// token becomes part of the request ID (see form.requestID).
func mitigationStateToken(m *pb.Mitigation) string {
	return m.GetId() + "@" + strconv.FormatUint(m.GetChanged(), 10) + "@" + utcTime(m.GetExpires()).Format(time.RFC3339Nano)
}

// handleWithdraw handles the form that withdraws a mitigation.
func handleWithdraw(ctx context.Context, api *API, f *form) (outcome, error) {
	id := f.PathValue("id")
	_, err := api.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: f.requestID(), Reason: f.reason(), Id: id})
	return confirm("/attacks/"+id, "%s is withdrawn.", id), err
}

// handleExtend handles the form that extends a mitigation by one hour.
func handleExtend(ctx context.Context, api *API, f *form) (outcome, error) {
	return extend(ctx, api, f, &pb.ExtendRequest{Id: f.PathValue("id"), By: durationpb.New(time.Hour)})
}

// extend completes req with the form's request ID and reason, and sends it.
func extend(ctx context.Context, api *API, f *form, req *pb.ExtendRequest) (outcome, error) {
	req.RequestId, req.Reason = f.requestID(), f.reason()
	r, err := api.Mitigations.Extend(ctx, req)
	if r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
		return api.awaitsApproval(r.GetVerdict()), err
	}
	until := formatTimeOfDay(r.GetMitigation().GetExpires())
	return confirm(f.returnURL("/attacks/"+req.GetId()), "%s is extended until %s UTC. %s", req.GetId(), until, asSentence(r.GetCaution())), err
}

// providerNames returns the names of the providers at which action a discards traffic, either
// entirely or for one class of packets.
func providerNames(a *pb.Action) []string {
	var out []string
	for service := range strings.SplitSeq(a.GetUpstream(), ",") {
		name, _, _ := strings.Cut(service, "/")
		out = append(out, name)
	}
	return slices.Compact(out) // The services are sorted, so duplicates are adjacent.
}
