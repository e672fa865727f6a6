package desk

import (
	"cmp"
	"context"
	"html/template"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// What Now shows at most; it says how many there are.
const (
	maxAttacks = 5000 // that are looked at
	maxHit     = 10
	maxRows    = 25
	maxOwn     = 8 // in place of it for a customer, whose calls are limited
	maxTodo    = 10
	maxActive  = 500 // mitigations that are looked at
	sparkSpan  = 20 * time.Minute
	leastSpan  = 2 * time.Minute  // of a plot
	endsSoon   = 10 * time.Minute // a mitigation that reports of its attack do not prolong
	staleAfter = 30 * time.Second // when a list of attacks says nothing of now
)

// nowPage says who is attacked, whether it is stopped, what that costs the customer, and what to do.
func nowPage() *page {
	return &page{path: "/{$}", file: "now.tmpl", tab: "now", show: showNow, actions: map[string]action{"/attacks/{id}/extend": extend}}
}

type nowView struct {
	Alarm   alarm
	Stale   bool       // who is attacked is not known
	Largest *pb.Attack // that a provider could blackhole; nil: none
	Hit     []hit      // the first of Alarm.Hit
	All     []row      // the active mitigations, without names and curves
	Rows    []row      // the first of them
	Offline []string   // prefixes to which all traffic is discarded
	Left    []*pb.Attack
	LeftAll int // attacks that are not mitigated, and raise no alarm
	Todo    []todo
	TodoAll int
	System  system
	Last    *pb.Mitigation // that ended last; nil: none is remembered
	Curve   plot.Curve     // of the one customer that is being hit, or else of all attacks
	MayAct  bool
	Lines   *pb.ListLinesResponse // nil: the user does not see them

	api     *API
	attacks []*pb.Attack // without excepted traffic
}

// NextStep is what to do about an attack that raises no alarm.
func (v *nowView) NextStep(a *pb.Attack) *step {
	others := filter(v.attacks, func(b *pb.Attack) bool { return b.GetCustomer() == a.GetCustomer() })
	return cmp.Or(startStep(v.api, widened(a, others)), nextStep(v.api, a, nil))
}

// hit is a customer that is being hit.
type hit struct {
	*pb.Attack              // the largest
	More       int          // further attacks that hit it
	Total      figures      // of all of them
	Asks       *pb.Approval // what would help awaits approval; nil: nothing does
	Step       *step
	Contacts   []contact
}

// row is an active mitigation with the attacks that it is about.
type row struct {
	figures
	M     *pb.Mitigation
	Name  string // of the customer
	Spark plot.Curve
}

// Renewed reports whether reports of its attack keep the mitigation alive. The leader renews at half of the lifetime: well below that, it has not.
func (r row) Renewed(now time.Time) bool {
	m := r.M
	automatic := m.GetPolicy() != "" && m.GetPhase() == "active"
	timeLimited := m.GetHeldUntil() != nil || m.GetBreakGlassUntil() != nil
	if len(r.Attacks) == 0 || !automatic || timeLimited {
		return false
	}
	return ending(m).Sub(now) > m.GetLifetime().AsDuration()/3
}

// todo is something that somebody has to decide until a time.
type todo struct {
	Until    time.Time
	Request  *pb.Approval   // one of the two
	Answer   *asked         // the request, if the user can approve it here
	Ends     *pb.Mitigation // no report prolongs it
	Name     string         // of the customer
	Reported bool           // its attack goes on
	Extend   bool           // the user may extend it
}

func showNow(ctx context.Context, api *API, r *request) (any, error) {
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks, HideHarmless: true})
	if err != nil {
		return nil, err
	}
	v := &nowView{api: api, MayAct: api.May(pb.MitigationService_Start_FullMethodName), System: systemOf(r.Status), Stale: stale(list, r.Now)}
	if v.Alarm, err = alarmOf(ctx, api, list); err != nil {
		return nil, err
	}
	v.System.add(v.Alarm)
	if why := list.GetUnchecked(); why != "" {
		v.System.Problems = append(v.System.Problems, "harm to customers may go unnoticed: "+why)
	} else if slices.ContainsFunc(list.GetAttacks(), flowStoreSilent) {
		v.System.Problems = append(v.System.Problems, incident.NoAnswer)
	}
	v.Lines = fullestLines(ctx, api)
	for _, a := range list.GetAttacks() {
		if a.GetWhyCode() == string(reason.Excepted) { // nothing is left to decide
			continue
		}
		v.attacks = append(v.attacks, a)
		if !actedOn(a) && (!needsYou(a) || a.GetCustomer() == "") {
			v.Left = append(v.Left, a)
		}
		targetsCustomerPrefix := a.GetCustomer() != "" && a.GetLink() == ""
		if targetsCustomerPrefix && !v.Alarm.blackholed(a) && a.GetInboundBitsPerSecond() > v.Largest.GetInboundBitsPerSecond() {
			v.Largest = a
		}
	}
	v.LeftAll, v.Left = len(v.Left), first(maxHit, v.Left)
	asks, err := approvals(ctx, api)
	if err == nil {
		err = v.addHits(ctx, api, asks)
	}
	if err == nil {
		err = v.addRows(ctx, api, list, r.Now)
	}
	if err == nil {
		err = v.addTodo(ctx, api, asks)
	}
	if err == nil {
		err = v.addCurve(ctx, api)
	}
	return v, err
}

// actedOn reports whether rules against an attack are advertised.
func actedOn(a *pb.Attack) bool {
	switch a.GetState() {
	case pb.AttackState_ATTACK_STATE_HELD, pb.AttackState_ATTACK_STATE_UNPROVEN:
		return a.GetMitigation() != ""
	case pb.AttackState_ATTACK_STATE_OBSERVED: // a mark or a copy stops nothing
		return false
	default:
		return a.GetMitigation() != "" && slices.Contains([]string{"gets_through", "unreached"}, a.GetWhyCode())
	}
}

// blackholed reports whether a provider is already asked to discard for the mitigation of an attack.
func (a alarm) blackholed(attack *pb.Attack) bool {
	return slices.ContainsFunc(a.Full, func(u *pb.UpstreamStatus) bool {
		return slices.ContainsFunc(u.GetAsked(), func(r *pb.UpstreamRoute) bool { return slices.Contains(attack.GetTargets(), r.GetPrefix()) })
	})
}

// Blackhole is the address of the preview of a blackhole for the largest attack.
func (v *nowView) Blackhole(u *pb.UpstreamStatus) template.URL {
	return blackholeAt(v.Largest.GetTargets(), u)
}

// Quiet reports whether nothing happens.
func (v *nowView) Quiet() bool {
	return !v.Stale && v.Alarm.Headline() == "" && len(v.All)+v.LeftAll == 0
}

// Headline is the answer for somebody who reads nothing else.
func (v *nowView) Headline() string {
	switch {
	case v.Alarm.Headline() != "":
		return v.Alarm.Headline()
	case v.Stale:
		return "Attack status is unknown"
	case v.Quiet() && blindHeadline(v.System.Detection) != "":
		return "Attack status is unknown"
	case v.Quiet():
		return "All quiet"
	case len(v.attacks) == 0:
		return "No attack is reported"
	}
	worst := v.Status()
	attacks := filter(v.attacks, func(a *pb.Attack) bool { return a.GetStatus() == worst })
	if len(attacks) == 1 {
		return customerName(attacks[0]) + ": " + incident.StatusText(worst)
	}
	return format.Plural(len(attacks), "attack") + ": " + incident.StatusText(worst)
}

// Status is that of the attack that needs the most attention.
func (v *nowView) Status() string { return figures{Attacks: v.attacks}.Status() }

// Faulty reports whether a rule without a reported attack leaks or drops a service. It has no status, since that may be intended.
func (v *nowView) Faulty() bool { return slices.ContainsFunc(v.All, row.faulty) }

func (r row) faulty() bool {
	return len(r.Attacks) == 0 && (r.Effect.GetHarms() || r.Effect.GetLeaks())
}

// Unknown says why figures of the table are missing, each reason once.
func (v *nowView) Unknown() []string {
	var out []string
	for _, r := range v.Rows {
		out = append(out, r.Unknown()...)
	}
	slices.Sort(out)
	return first(3, slices.Compact(out))
}

// stale reports whether a list is too old to say who is attacked now.
func stale(list *pb.ListAttacksResponse, now time.Time) bool {
	return list.GetAsOf() == nil || now.Sub(at(list.GetAsOf())) > staleAfter
}

// addHits adds to the customers that are being hit whom to call and what would help.
func (v *nowView) addHits(ctx context.Context, api *API, asks []*pb.Approval) error {
	for _, a := range first(maxHit, v.Alarm.Hit) {
		c, err := customerOf(ctx, api, a.GetCustomer())
		if err != nil {
			return err
		}
		a.CustomerName = c.GetName()
		own := v.Alarm.on(a)
		one := hit{Attack: a, Step: nextStep(api, a, own), More: len(own) - 1, Total: figuresOf(own...)}
		if api.User.CustomerID() == "" {
			one.Contacts = filter(contactsOf(c), func(c contact) bool { return c.Call })
		}
		if i := slices.IndexFunc(asks, func(ask *pb.Approval) bool { return ask.GetId() == a.GetMitigation() }); i >= 0 {
			one.Asks = asks[i]
		}
		v.Hit = append(v.Hit, one)
	}
	return nil
}

// addRows adds the active mitigations, and those that are about to end.
func (v *nowView) addRows(ctx context.Context, api *API, list *pb.ListAttacksResponse, now time.Time) error {
	active, err := api.Mitigations.List(ctx, &pb.ListRequest{Limit: maxActive})
	if err != nil {
		return err
	}
	attacks := make(map[string][]*pb.Attack)
	for _, a := range filter(list.GetAttacks(), actedOn) {
		attacks[a.GetMitigation()] = append(attacks[a.GetMitigation()], a)
		for _, id := range a.GetMitigations() {
			if id != a.GetMitigation() {
				attacks[id] = append(attacks[id], a)
			}
		}
	}
	for id, all := range attacks {
		v.All = append(v.All, row{figures: figuresOf(all...).of(id), M: &pb.Mitigation{Id: id}})
	}
	effects := make(map[string]*pb.Effect)
	for _, m := range list.GetUnreported() {
		effects[m.GetMitigation()] = m.GetEffect()
	}
	known := make(map[string]*pb.Mitigation)
	for _, m := range active.GetMitigations() {
		id := m.GetId()
		known[id] = m
		if cutsOff(m) {
			v.Offline = append(v.Offline, m.GetPieces()...)
		}
		inAlarm := slices.ContainsFunc(v.Hit, func(h hit) bool { return h.GetMitigation() == id && h.GetHit() })
		if attacks[id] == nil && m.GetPhase() != "pending" && !inAlarm {
			v.All = append(v.All, row{figures: figures{Effect: effects[id]}.of(id), M: m})
		}
		expiringManual := m.GetPhase() != "pending" && m.GetPolicy() == "" && m.GetExpires() != nil
		if end := ending(m); expiringManual && end.Sub(now) < endsSoon {
			extend, _ := api.mayEnd(m)
			v.Todo = append(v.Todo, todo{Until: end, Ends: m, Reported: attacks[id] != nil, Extend: extend})
		}
	}
	slices.SortFunc(v.All, compareRows)
	most := maxRows
	if api.User.CustomerID() != "" {
		most = maxOwn
	}
	for _, one := range first(most, v.All) {
		id := one.M.GetId()
		if one.M = known[id]; one.M == nil { // there are more than the list has
			m, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
			if status.Code(err) == codes.NotFound {
				continue // it ended between the two calls
			}
			if err != nil {
				return err
			}
			one.M = m.GetMitigation()
		}
		if len(one.Attacks) == 0 {
			one.Name, err = nameOf(ctx, api, one.M.GetCustomer())
		} else {
			one.Name = customerName(one.Attacks[0])
			one.Spark, _, err = traffic(ctx, api, &pb.GetTrafficRequest{Mitigation: id, Last: durationpb.New(sparkSpan)})
		}
		if err != nil {
			return err
		}
		v.Rows = append(v.Rows, one)
	}
	return nil
}

// compareRows puts trouble first, then the largest attacks. The order keeps while rates change a little: people point at rows.
func compareRows(x, y row) int {
	rank := func(r row) int {
		n := int(math.Log2(r.Inbound+1)) + min(len(r.Attacks), 1)
		if r.Status() == incident.NeedsYou || r.faulty() {
			n += 100
		}
		return n
	}
	return cmp.Or(cmp.Compare(rank(y), rank(x)), cmp.Compare(len(x.M.GetId()), len(y.M.GetId())), cmp.Compare(x.M.GetId(), y.M.GetId()))
}

// addTodo adds the requests, and what approving each would do.
func (v *nowView) addTodo(ctx context.Context, api *API, asks []*pb.Approval) error {
	var shown []*pb.Approval
	for _, a := range asks {
		v.Todo = append(v.Todo, todo{Until: at(a.GetUntil()), Request: a})
	}
	slices.SortStableFunc(v.Todo, func(x, y todo) int { return x.Until.Compare(y.Until) })
	v.TodoAll, v.Todo = len(v.Todo), first(maxTodo, v.Todo)
	for i, one := range v.Todo {
		var err error
		if one.Request != nil {
			shown = append(shown, one.Request)
		} else if v.Todo[i].Name, err = nameOf(ctx, api, one.Ends.GetCustomer()); err != nil {
			return err
		}
	}
	if !api.May(pb.ApprovalService_Approve_FullMethodName) {
		return nil
	}
	all, err := askedOfAll(ctx, api, shown)
	answers := make(map[string]*asked)
	for _, one := range all {
		if one.Possible && !one.Mine {
			answers[one.GetId()] = one
		}
	}
	for i := range v.Todo {
		v.Todo[i].Answer = answers[v.Todo[i].Request.GetId()]
	}
	return err
}

func (v *nowView) addCurve(ctx context.Context, api *API) error {
	req := &pb.GetTrafficRequest{Last: durationpb.New(sparkSpan)}
	switch {
	case len(v.Hit) == 1:
		req.Customer = v.Hit[0].GetCustomer()
	case v.Quiet():
		last, err := api.Mitigations.List(ctx, &pb.ListRequest{IncludeOver: true, Limit: 1})
		if err != nil {
			return err
		}
		if l := last.GetMitigations(); len(l) > 0 && l[0].GetPhase() == "over" {
			v.Last = l[0]
		}
		req.Last = durationpb.New(24 * time.Hour)
	}
	var err error
	v.Curve, _, err = traffic(ctx, api, req)
	return err
}

// subject is a count with its noun and verb: "1 attack is", "2 attacks are".
func subject(n int, noun string) string {
	if n == 1 {
		return format.Plural(n, noun) + " is"
	}
	return format.Plural(n, noun) + " are"
}

// approvals are the requests that await somebody, the soonest first. Customers see none.
func approvals(ctx context.Context, api *API) ([]*pb.Approval, error) {
	if !api.May(pb.ApprovalService_ListApprovals_FullMethodName) {
		return nil, nil
	}
	a, err := api.Approvals.ListApprovals(ctx, &pb.ListApprovalsRequest{})
	return a.GetApprovals(), err
}

// extend has a mitigation last an hour longer.
func extend(ctx context.Context, api *API, f *form) (string, error) {
	id := f.PathValue("id")
	r, err := api.Mitigations.Extend(ctx, &pb.ExtendRequest{RequestId: f.once(), Reason: f.reason("the attack goes on"), Id: id, By: durationpb.New(time.Hour)})
	if r.GetVerdict().GetKind() == pb.VerdictKind_VERDICT_KIND_PENDING {
		return api.asked(id), err
	}
	return f.back("/attacks/" + id), err
}

// attacksPage lists all current attacks, and those that are over.
func attacksPage() *page {
	return &page{path: "/attacks", file: "attacks.tmpl", tab: "now", still: true, show: showAttacks}
}

type attacksView struct {
	Attacks []*pb.Attack
	All     uint32
	Stale   bool
	Pager   pager
	Past    []*pb.AttackSummary // the latest that are over
	PastAll int
}

// pastSpan is how far back the list of attacks goes. The list of incidents has the rest.
const pastSpan = 7 * 24 * time.Hour

func showAttacks(ctx context.Context, api *API, r *request) (any, error) {
	end := r.pageNumber() * pageSize
	l, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: uint32(end), Since: timestamppb.New(r.Now.Add(-pastSpan)), HideHarmless: true})
	past := filter(l.GetRecorded(), func(s *pb.AttackSummary) bool { return s.GetEnded() != nil })
	return attacksView{
		Attacks: onPage(r, l.GetAttacks(), pageSize), All: l.GetTotal(), Stale: stale(l, r.Now),
		Past: onPage(r, past, pageSize), PastAll: len(past), Pager: r.pager(end < max(int(l.GetTotal()), len(past))),
	}, err
}

// flowStoreSilent reports whether an attack has no estimate because the flow store did not answer.
func flowStoreSilent(a *pb.Attack) bool {
	return incident.ParseMissingCause(a.GetEffect().GetUnknown()) == incident.StoreSilent
}
