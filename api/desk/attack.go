package desk

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// attackPage is a mitigation that belongs to no attack's incident, such as a standing rule.
func attackPage() *page {
	return &page{
		path: "/attacks/{id}", file: "attack.tmpl", tab: "now", moved: incidentOfMitigation, show: showAttack,
		actions: map[string]action{"/attacks/{id}/withdraw": withdraw},
	}
}

// incidentOfMitigation ignores errors, which the mitigation's own page then shows.
func incidentOfMitigation(ctx context.Context, api *API, r *http.Request) string {
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: r.PathValue("id")})
	if err != nil {
		return ""
	}
	m := got.GetMitigation()
	current, _ := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Mitigation: m.GetId(), Overlapping: m.GetPhase() != "over", Limit: fewAttacks})
	for _, a := range current.GetAttacks() {
		answers := a.GetMitigation() == m.GetId() || at(m.GetCreated()).After(at(a.GetFirstReported()))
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

type attackView struct {
	M           *pb.Mitigation
	At          time.Time
	Staff       bool // the user is no customer
	Customer    *pb.Customer
	Now         figures
	Would       consequences
	Summary     *pb.TrafficSummary
	Curve       plot.Curve
	Listed      []*pb.Attack // on its targets, whichever mitigation answers them
	ListedAll   int
	Stale       bool // who is attacked is not known
	Routers     []enforcer
	Enforcing   int
	Since, Ends time.Time
	Next        *pb.Step // of its escalation; nil: there is none
	May         struct{ Change, Extend, Withdraw, Except bool }
	Holders     string             // roles that may do what the user may not
	Provider    *pb.UpstreamStatus // that can be asked to discard the attack, with a full circuit if there is one; nil: none
	Blackholers string             // the providers that discard everything to the targets; empty: none does
	Asks        string             // the providers that the next step asks once a circuit to one of them is full; empty: it asks none
}

// enforcer is one router that should have the rules.
type enforcer struct {
	Name      string
	State     pb.EvidenceState
	Reports   bool // it has counters
	Counted   bool // those of some rule are known
	Detail    string
	Packets   uint64
	Discarded uint64
	LastHit   *time.Time
}

func showAttack(ctx context.Context, api *API, r *request) (any, error) {
	return mitigationView(ctx, api, r, r.PathValue("id"))
}

func mitigationView(ctx context.Context, api *API, r *request, id string) (*attackView, error) {
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id, WithEvidence: api.User.CustomerID() == ""})
	if err != nil {
		return nil, err
	}
	m := got.GetMitigation()
	v := &attackView{M: m, At: r.Now, Staff: r.Status != nil, Would: consequencesOf(m, nil, nil), Since: at(m.GetCreated()), Ends: ending(m), Routers: enforcers(m, got.GetEvidence())}
	if v.Customer, err = customerOf(ctx, api, m.GetCustomer()); err != nil {
		return nil, err
	}
	attacks, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Mitigation: id, Overlapping: m.GetPhase() != "over", Limit: maxAttacks})
	if err != nil {
		return nil, err
	}
	v.Listed = first(maxPast, attacks.GetAttacks())
	v.ListedAll = len(attacks.GetAttacks())
	v.Stale = stale(attacks, r.Now)
	v.Now = figuresOf(filter(attacks.GetAttacks(), func(a *pb.Attack) bool { return a.GetMitigation() == m.GetId() })...)
	var t *pb.GetTrafficResponse
	if v.Curve, t, err = traffic(ctx, api, &pb.GetTrafficRequest{Mitigation: id, Last: durationpb.New(sparkSpan), History: m.GetPhase() == "over"}); err != nil {
		return nil, err
	}
	if v.Curve.Marks, v.Summary = marks(m), t.GetSummary(); v.Now.Effect == nil {
		v.Now.Effect = t.GetEffect()
	}
	v.Now = v.Now.of(m.GetId())
	v.Enforcing = len(filter(v.Routers, enforcer.enforces))
	v.May.Extend, v.May.Withdraw = api.mayEnd(m)
	running := m.GetPhase() != "over" && m.GetPhase() != "pending"
	v.May.Except = m.GetPolicy() != "" && running && api.May(pb.MitigationService_RemoveException_FullMethodName)
	v.May.Change = api.May(pb.MitigationService_Change_FullMethodName)
	v.Holders = holders(pb.MitigationService_Withdraw_FullMethodName)
	if m.GetAction().GetUpstream() == "" && api.May(pb.MitigationService_Start_FullMethodName) {
		all, err := upstreams(ctx, api)
		if err != nil {
			return nil, err
		}
		if len(all) > 0 {
			v.Provider = all[0]
		}
	}
	if len(m.GetRules()) > 0 { // else it does nothing for a probe
		all := slices.DeleteFunc(strings.Split(m.GetAction().GetUpstream(), ","), func(name string) bool { return strings.Contains(name, "/") })
		v.Blackholers = strings.Join(all, ", ")
	}
	if ladder, next := m.GetLadder(), int(m.GetNext()); 0 < next && next <= len(ladder) {
		v.Next = ladder[next-1]
		v.Asks = strings.Join(providers(v.Next.GetAction()), " or ")
	}
	return v, nil
}

// marks are the moments of a mitigation that a curve shows: when the rules changed.
func marks(m *pb.Mitigation) []plot.Mark {
	var out []plot.Mark
	for _, e := range m.GetHistory() {
		switch e.GetWhat() {
		case "started", "escalated", "relaxed", "ended":
			out = append(out, plot.Mark{At: at(e.GetAt()), Text: m.GetId() + " " + e.GetWhat()})
		}
	}
	return out[max(0, len(out)-3):]
}

// enforces reports whether the router says that it has the rules.
func (e enforcer) enforces() bool {
	return e.State == pb.EvidenceState_EVIDENCE_STATE_INSTALLED || e.State == pb.EvidenceState_EVIDENCE_STATE_HITTING
}

// Badge is what the router says of the rules.
func (e enforcer) Badge() badge {
	switch {
	case e.enforces():
		return badge{"", "Enforces"}
	case e.State == pb.EvidenceState_EVIDENCE_STATE_ACCEPTED:
		return badge{"no", "Listed, no match yet"}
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

// Count prints one of the router's counters. While those of a rule are unknown, the sum is a lower bound.
func (e enforcer) Count(n uint64) string {
	switch {
	case e.Counted && e.State != pb.EvidenceState_EVIDENCE_STATE_UNKNOWN:
		return count(n)
	case n > 0:
		return "≥ " + count(n)
	default:
		return unknown
	}
}

// enforcers are the routers with what they say of all rules together: of several states the worst.
func enforcers(m *pb.Mitigation, rules []*pb.RuleOnRouters) []enforcer {
	byName := make(map[string]*enforcer)
	var out []*enforcer
	for _, name := range m.GetRouters() {
		e := &enforcer{Name: name, State: -1}
		byName[name] = e
		out = append(out, e)
	}
	for _, rule := range rules {
		for _, said := range rule.GetRouters() {
			e := byName[said.GetRouter()]
			if e == nil {
				e = &enforcer{Name: said.GetRouter(), State: -1}
				byName[e.Name] = e
				out = append(out, e)
			}
			if e.State < 0 || worse(said.GetState(), e.State) {
				e.State, e.Detail = said.GetState(), said.GetDetail()
			}
			e.Reports = e.Reports || said.GetReported() != nil
			e.Counted = e.Counted || said.GetState() >= pb.EvidenceState_EVIDENCE_STATE_ACCEPTED
			e.Packets += said.GetPackets()
			e.Discarded += said.GetDiscardedPackets()
			if hit := said.GetLastHit(); hit != nil && (e.LastHit == nil || hit.AsTime().After(*e.LastHit)) {
				t := hit.AsTime()
				e.LastHit = &t
			}
		}
	}
	all := make([]enforcer, len(out))
	for i, e := range out {
		e.State = max(e.State, pb.EvidenceState_EVIDENCE_STATE_UNKNOWN)
		all[i] = *e
	}
	slices.SortFunc(all, func(x, y enforcer) int { return cmp.Compare(x.Name, y.Name) })
	return all
}

// worse reports whether x says less for a rule than y. That one rule was not hit does not speak against the others.
func worse(x, y pb.EvidenceState) bool {
	order := func(s pb.EvidenceState) int {
		return slices.Index([]pb.EvidenceState{
			pb.EvidenceState_EVIDENCE_STATE_REFUSED, pb.EvidenceState_EVIDENCE_STATE_ABSENT, pb.EvidenceState_EVIDENCE_STATE_UNKNOWN,
			pb.EvidenceState_EVIDENCE_STATE_ACCEPTED, pb.EvidenceState_EVIDENCE_STATE_HITTING, pb.EvidenceState_EVIDENCE_STATE_INSTALLED,
		}, s)
	}
	return order(x) < order(y)
}

// state names what a form about a mitigation was made for.
func state(m *pb.Mitigation) string {
	return m.GetId() + "@" + strconv.FormatUint(m.GetChanged(), 10) + "@" + at(m.GetExpires()).Format(time.RFC3339Nano)
}

// withdraw ends a mitigation.
func withdraw(ctx context.Context, api *API, f *form) (string, error) {
	id := f.PathValue("id")
	_, err := api.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: f.once(), Reason: f.reason(""), Id: id})
	return "/attacks/" + id, err
}

// providers are those that an action asks to discard everything or a class of packets.
func providers(a *pb.Action) []string {
	var out []string
	for service := range strings.SplitSeq(a.GetUpstream(), ",") {
		name, _, _ := strings.Cut(service, "/")
		out = append(out, name)
	}
	return slices.Compact(out) // services are sorted
}
