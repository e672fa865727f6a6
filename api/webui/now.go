package webui

import (
	"cmp"
	"context"
	"html/template"
	"math"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These constants limit the contents of the Now page, which also shows the total counts.
const (
	maxAttacks      = health.MaxAttacks // attacks requested from the API
	maxShownAttacks = 10
	maxRows         = 25
	// maxCustomerRows replaces maxRows for a customer, whose API calls are rate-limited.
	maxCustomerRows = 8
	maxTodo         = 10
	sparklineSpan   = 20 * time.Minute
	minPlotSpan     = 2 * time.Minute // shortest time range of a plot
	// expiryWarningPeriod is how long before its end a manual mitigation appears among the pending
	// decisions. The warning is needed because attack reports do not extend a manual mitigation.
	expiryWarningPeriod = 10 * time.Minute
)

// homePage returns the home page. It shows who is attacked, whether the attacks are stopped, how
// much legitimate traffic is lost, and what to do next.
func homePage() *page {
	return &page{path: "/{$}", file: "now.tmpl", tab: "now", show: showHome}
}

type homeView struct {
	Alarm alarm
	Stale bool // true if the attack list is outdated
	// Largest is the largest attack that a provider could blackhole, or nil.
	Largest *pb.Attack
	Hit     []affectedCustomer // first entries of Alarm.Hit
	// All holds the active mitigations, without customer names and curves.
	All []mitigationRow
	// Rows holds the first entries of the field All, completed with customer names and curves.
	Rows []mitigationRow
	// Offline holds the prefixes to which all traffic is discarded.
	Offline []string
	Left    []*pb.Attack
	// LeftAll is the number of unmitigated attacks that are not in Alarm.Attacks. The field Left
	// holds up to maxShownAttacks of them.
	LeftAll int
	Todo    []pendingDecision
	TodoAll int
	// Health is the answer of tidegate status. It is nil for a customer, who may not read it.
	Health *health.Report
	// Last is the newest mitigation, if it has ended and nothing is happening now. Otherwise it is
	// nil.
	Last *pb.Mitigation
	// Curve is the traffic of the affected customer if there is exactly one, and otherwise that of
	// all attacks.
	Curve  plot.Curve
	MayAct bool
	Lines  *pb.ListLinesResponse // nil if the user may not list lines

	api *API
	// attacks holds the current attacks, except those that an exception covers.
	attacks []*pb.Attack
	active  []*pb.Mitigation
	// detectionLost is true if attacks would be missed.
	detectionLost bool
}

// NextStep returns the action button for an unmitigated attack that raises no alarm, or nil.
func (v *homeView) NextStep(a *pb.Attack) *actionButton {
	others := filter(v.attacks, func(b *pb.Attack) bool { return b.GetCustomer() == a.GetCustomer() })
	return cmp.Or(startButton(v.api, withSameVectorTargets(a, others)), nextActionButton(v.api, a, nil))
}

// affectedCustomer describes a customer that needs an operator because of an attack.
type affectedCustomer struct {
	*pb.Attack             // the customer's largest attack
	More       int         // number of further attacks
	Total      attackStats // combined statistics of the customer's attacks that need an operator
	// Asks is the pending approval request of the attack's mitigation, or nil.
	Asks     *pb.Approval
	Step     *actionButton
	Contacts []contact
}

// mitigationRow holds an active mitigation and the statistics of the attacks that it mitigates.
type mitigationRow struct {
	attackStats
	M     *pb.Mitigation
	Name  string // the customer's name
	Spark plot.Curve
}

// Renewed reports whether attack reports keep extending the mitigation. The leader renews a
// mitigation when half of its lifetime has passed. If less than a third of the lifetime remains,
// the mitigation is therefore no longer being renewed.
func (r mitigationRow) Renewed(now time.Time) bool {
	m := r.M
	automatic := m.GetPolicy() != "" && m.GetPhase() == pb.PhaseActive
	timeLimited := m.GetHeldUntil() != nil || m.GetBreakGlassUntil() != nil
	if len(r.Attacks) == 0 || !automatic || timeLimited {
		return false
	}
	return utcTime(display.ExpectedEnd(m)).Sub(now) > m.GetLifetime().AsDuration()/3
}

// FalseAlarm reports whether an operator has marked one of the attacks as a false alarm.
func (r mitigationRow) FalseAlarm() bool {
	return slices.ContainsFunc(r.Attacks, func(a *pb.Attack) bool { return a.GetMark().GetNotAnAttack() })
}

// pendingDecision is a decision with a deadline: an approval request, or a manual mitigation that
// is about to end.
type pendingDecision struct {
	Until time.Time
	// Request is the approval request. Exactly one of the fields Request and Ends is set.
	Request *pb.Approval
	// Answer is the preview of Request if the user can approve it on this page, and otherwise nil.
	Answer *approvalPreview
	// Ends is the manual mitigation that is about to end.
	Ends     *pb.Mitigation
	Name     string // the customer's name
	Reported bool   // true if the attack is still reported
	Extend   bool   // true if the user may extend the mitigation
}

func showHome(ctx context.Context, api *API, r *pageRequest) (any, error) {
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks, HideHarmless: true})
	if err != nil {
		return nil, err
	}
	v := &homeView{api: api, MayAct: api.May(pb.MitigationService_Start_FullMethodName), Stale: health.IsStale(list, r.Now)}
	if v.Alarm, err = buildAlarm(ctx, api, list); err != nil {
		return nil, err
	}
	v.detectionLost = detectionLostHeadline(r.Status.GetDetection()) != ""
	v.Lines = fetchMostUtilizedLines(ctx, api)
	for _, a := range list.GetAttacks() {
		if a.GetWhyCode() == string(reason.Excepted) {
			// Traffic under an exception needs no decision.
			continue
		}
		v.attacks = append(v.attacks, a)
		if !hasAdvertisedRules(a) && (!needsOperator(a) || !health.IsCustomer(a.GetCustomer())) {
			v.Left = append(v.Left, a)
		}
		targetsCustomerPrefix := a.GetCustomer() != "" && a.GetLink() == ""
		if targetsCustomerPrefix && hasOnlyHostTargets(a) && !v.Alarm.isBlackholedUpstream(a) && a.GetInboundBitsPerSecond() > v.Largest.GetInboundBitsPerSecond() {
			v.Largest = a
		}
	}
	v.LeftAll, v.Left = len(v.Left), firstN(maxShownAttacks, v.Left)
	asks, err := listApprovals(ctx, api)
	if err == nil {
		err = v.addAffectedCustomers(ctx, api, asks)
	}
	if err == nil {
		err = v.addMitigationRows(ctx, api, list, r.Now)
	}
	if err == nil {
		err = v.addPendingDecisions(ctx, api, asks)
	}
	if err == nil {
		err = v.addTrafficCurve(ctx, api)
	}
	if err == nil && r.Status != nil {
		v.addHealth(ctx, api, r, list)
	}
	return v, err
}

// hasAdvertisedRules reports whether rules that mitigate the attack are advertised.
func hasAdvertisedRules(a *pb.Attack) bool {
	switch a.GetState() {
	case pb.AttackState_ATTACK_STATE_HELD, pb.AttackState_ATTACK_STATE_UNPROVEN:
		return a.GetMitigation() != ""
	case pb.AttackState_ATTACK_STATE_OBSERVED:
		// A rule that marks or copies packets does not stop the attack.
		return false
	default:
		return a.GetMitigation() != "" && slices.Contains([]string{"gets_through", "unreached"}, a.GetWhyCode())
	}
}

// isBlackholedUpstream reports whether a provider with a full circuit has already been asked to
// discard the traffic to one of the attack's targets.
func (a alarm) isBlackholedUpstream(attack *pb.Attack) bool {
	return slices.ContainsFunc(a.Full, func(u *pb.UpstreamStatus) bool {
		return slices.ContainsFunc(u.GetAsked(), func(r *pb.UpstreamRoute) bool { return slices.Contains(attack.GetTargets(), r.GetPrefix()) })
	})
}

// hasOnlyHostTargets reports whether all targets of an attack are single addresses. Providers get
// no blackhole routes for wider prefixes.
func hasOnlyHostTargets(a *pb.Attack) bool {
	return !slices.ContainsFunc(incident.ParsePrefixes(a.GetTargets()), func(p netip.Prefix) bool { return !p.IsSingleIP() })
}

// Blackhole returns the URL of the preview of a blackhole for the largest attack at provider u. It
// returns "" if the blackhole would be refused, or if that attack does not fill the circuit.
func (v *homeView) Blackhole(u *pb.UpstreamStatus) template.URL {
	// Without an incident, as with an older leader, it is unknown which attacks fill the circuit.
	helps := u.GetIncident() == nil || v.Largest.GetAssessment().GetUpstream() == u.GetName()
	if v.Largest == nil || !v.MayAct || !u.GetFull() || u.GetRefusesBlackholes() || !helps {
		return ""
	}
	return blackholePreviewURL(v.Largest.GetTargets(), u)
}

// CircuitStep returns the button for the next action on the circuit to provider u, or nil.
func (v *homeView) CircuitStep(u *pb.UpstreamStatus) *actionButton {
	return circuitActionButton(u.GetIncident().GetAssessment())
}

// Quiet reports whether the attack list is current and there is no alarm, active mitigation or
// unmitigated attack.
func (v *homeView) Quiet() bool {
	return !v.Stale && v.Alarm.Headline() == "" && len(v.All)+v.LeftAll == 0
}

// Headline returns the page's heading, which summarises the overall situation in one line.
func (v *homeView) Headline() string {
	switch {
	case v.Alarm.Headline() != "":
		return v.Alarm.Headline()
	case v.Stale:
		return "Attack status is unknown"
	case v.Quiet() && v.detectionLost:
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

// Status returns the status of the attack that needs the most attention.
func (v *homeView) Status() string { return attackStats{Attacks: v.attacks}.Status() }

// Faulty reports whether a mitigation without a reported attack lets too much attack traffic
// through or harms a legitimate service. Such a mitigation is given no status of its own, because
// the effect may be intended.
func (v *homeView) Faulty() bool {
	return slices.ContainsFunc(v.All, mitigationRow.leaksOrHarmsWithoutAttack)
}

func (r mitigationRow) leaksOrHarmsWithoutAttack() bool {
	return len(r.Attacks) == 0 && (r.Effect.GetHarms() || r.Effect.GetLeaks())
}

// Unknown returns up to three distinct reasons why values in the table of mitigations are unknown.
func (v *homeView) Unknown() []string {
	var out []string
	for _, r := range v.Rows {
		out = append(out, r.Unknown()...)
	}
	slices.Sort(out)
	return firstN(3, slices.Compact(out))
}

// addAffectedCustomers fills v.Hit with the affected customers, each with its phone contacts, next
// action and pending approval request.
func (v *homeView) addAffectedCustomers(ctx context.Context, api *API, asks []*pb.Approval) error {
	for _, a := range firstN(maxShownAttacks, v.Alarm.Hit) {
		c, err := fetchCustomer(ctx, api, a.GetCustomer())
		if err != nil {
			return err
		}
		a.CustomerName = c.GetName()
		own := v.Alarm.attacksOnCustomerOf(a)
		one := affectedCustomer{Attack: a, Step: nextActionButton(api, a, own), More: len(own) - 1, Total: sumAttacks(own...)}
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

// addMitigationRows adds the active mitigations to v.All and v.Rows. It also adds manual
// mitigations that are about to end to v.Todo.
func (v *homeView) addMitigationRows(ctx context.Context, api *API, list *pb.ListAttacksResponse, now time.Time) error {
	active, err := api.Mitigations.List(ctx, &pb.ListRequest{Limit: health.MaxMitigations})
	if err != nil {
		return err
	}
	v.active = active.GetMitigations()
	attacks := make(map[string][]*pb.Attack)
	for _, a := range filter(list.GetAttacks(), hasAdvertisedRules) {
		attacks[a.GetMitigation()] = append(attacks[a.GetMitigation()], a)
		for _, id := range a.GetMitigations() {
			if id != a.GetMitigation() {
				attacks[id] = append(attacks[id], a)
			}
		}
	}
	for id, all := range attacks {
		v.All = append(v.All, mitigationRow{attackStats: sumAttacks(all...).forMitigation(id), M: &pb.Mitigation{Id: id}})
	}
	effects := make(map[string]*pb.Effect)
	for _, m := range list.GetUnreported() {
		effects[m.GetMitigation()] = m.GetEffect()
	}
	known := make(map[string]*pb.Mitigation)
	for _, m := range active.GetMitigations() {
		id := m.GetId()
		known[id] = m
		if health.CutsOff(m) {
			v.Offline = append(v.Offline, m.GetOffline()...)
		}
		inAlarm := slices.ContainsFunc(v.Hit, func(h affectedCustomer) bool { return h.GetMitigation() == id && h.GetHit() })
		if attacks[id] == nil && m.GetPhase() != pb.PhasePending && !inAlarm {
			v.All = append(v.All, mitigationRow{attackStats: attackStats{Effect: effects[id]}.forMitigation(id), M: m})
		}
		expiringManual := m.GetPhase() != pb.PhasePending && m.GetPolicy() == "" && m.GetExpires() != nil
		if end := utcTime(display.ExpectedEnd(m)); expiringManual && end.Sub(now) < expiryWarningPeriod {
			extend, _ := api.mayExtendAndWithdraw(m)
			v.Todo = append(v.Todo, pendingDecision{Until: end, Ends: m, Reported: attacks[id] != nil, Extend: extend})
		}
	}
	slices.SortFunc(v.All, compareMitigationRows)
	most := maxRows
	if api.User.CustomerID() != "" {
		most = maxCustomerRows
	}
	for _, one := range firstN(most, v.All) {
		id := one.M.GetId()
		one.M = known[id]
		if one.M == nil {
			// The list of mitigations is limited, so it may lack this one.
			m, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
			if status.Code(err) == codes.NotFound {
				continue // The mitigation ended between the two calls.
			}
			if err != nil {
				return err
			}
			one.M = m.GetMitigation()
		}
		if len(one.Attacks) == 0 {
			one.Name, err = fetchCustomerName(ctx, api, one.M.GetCustomer())
		} else {
			one.Name = customerName(one.Attacks[0])
			one.Spark, _, err = fetchTrafficCurve(ctx, api, &pb.GetTrafficRequest{Mitigation: id, Last: durationpb.New(sparklineSpan)})
		}
		if err != nil {
			return err
		}
		v.Rows = append(v.Rows, one)
	}
	return nil
}

// compareMitigationRows orders rows with a problem first, and then by attack size. Sizes are
// compared by their binary logarithm, so that small changes in rate do not move the rows while a
// user points at them.
func compareMitigationRows(x, y mitigationRow) int {
	rank := func(r mitigationRow) int {
		n := int(math.Log2(r.Inbound+1)) + min(len(r.Attacks), 1)
		if r.Status() == incident.NeedsYou || r.leaksOrHarmsWithoutAttack() {
			n += 100
		}
		return n
	}
	return cmp.Or(cmp.Compare(rank(y), rank(x)), cmp.Compare(len(x.M.GetId()), len(y.M.GetId())), cmp.Compare(x.M.GetId(), y.M.GetId()))
}

// addPendingDecisions adds the approval requests to v.Todo, sorts the list by deadline and
// truncates it. It adds a preview to each request that the user can approve.
func (v *homeView) addPendingDecisions(ctx context.Context, api *API, asks []*pb.Approval) error {
	var shown []*pb.Approval
	for _, a := range asks {
		v.Todo = append(v.Todo, pendingDecision{Until: utcTime(a.GetUntil()), Request: a})
	}
	slices.SortStableFunc(v.Todo, func(x, y pendingDecision) int { return x.Until.Compare(y.Until) })
	v.TodoAll, v.Todo = len(v.Todo), firstN(maxTodo, v.Todo)
	for i, one := range v.Todo {
		var err error
		if one.Request != nil {
			shown = append(shown, one.Request)
		} else if v.Todo[i].Name, err = fetchCustomerName(ctx, api, one.Ends.GetCustomer()); err != nil {
			return err
		}
	}
	if !api.May(pb.ApprovalService_Approve_FullMethodName) {
		return nil
	}
	all, err := previewApprovals(ctx, api, shown)
	answers := make(map[string]*approvalPreview)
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

// addTrafficCurve sets v.Curve. If there is no attack or mitigation, the curve covers the last 24
// hours, and v.Last is set to the latest ended mitigation, if any.
func (v *homeView) addTrafficCurve(ctx context.Context, api *API) error {
	req := &pb.GetTrafficRequest{Last: durationpb.New(sparklineSpan)}
	switch {
	case len(v.Hit) == 1:
		req.Customer = v.Hit[0].GetCustomer()
	case v.Quiet():
		last, err := api.Mitigations.List(ctx, &pb.ListRequest{IncludeOver: true, Limit: 1})
		if err != nil {
			return err
		}
		if l := last.GetMitigations(); len(l) > 0 && l[0].GetPhase() == pb.PhaseOver {
			v.Last = l[0]
		}
		req.Last = durationpb.New(24 * time.Hour)
	}
	var err error
	v.Curve, _, err = fetchTrafficCurve(ctx, api, req)
	return err
}

// countWithVerb returns a count with its noun and verb, such as "1 attack is" or "2 attacks are".
func countWithVerb(n int, noun string) string {
	if n == 1 {
		return format.Plural(n, noun) + " is"
	}
	return format.Plural(n, noun) + " are"
}

// listApprovals returns the pending approval requests, earliest deadline first. It returns nil for
// a user who may not list them, such as a customer.
func listApprovals(ctx context.Context, api *API) ([]*pb.Approval, error) {
	if !api.May(pb.ApprovalService_ListApprovals_FullMethodName) {
		return nil, nil
	}
	a, err := api.Approvals.ListApprovals(ctx, &pb.ListApprovalsRequest{})
	return a.GetApprovals(), err
}

// attacksPage returns the page that lists the current attacks and those that ended recently.
func attacksPage() *page {
	return &page{path: "/attacks", file: "attacks.tmpl", tab: "now", static: true, show: showAttacks}
}

type attacksView struct {
	Attacks []*pb.Attack
	All     uint32
	Stale   bool
	Pager   pager
	Past    []*pb.AttackSummary // recent attacks that have ended
	PastAll int
}

// pastAttacksSpan is how far back the list of attacks reaches. Older attacks appear in the list of
// incidents.
const pastAttacksSpan = 7 * 24 * time.Hour

func showAttacks(ctx context.Context, api *API, r *pageRequest) (any, error) {
	end := r.pageNumber() * pageSize
	l, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: uint32(end), Since: timestamppb.New(r.Now.Add(-pastAttacksSpan)), HideHarmless: true})
	past := filter(l.GetRecorded(), func(s *pb.AttackSummary) bool { return s.GetEnded() != nil })
	return attacksView{
		Attacks: currentPageRows(r, l.GetAttacks(), pageSize), All: l.GetTotal(), Stale: health.IsStale(l, r.Now),
		Past: currentPageRows(r, past, pageSize), PastAll: len(past), Pager: r.pager(end < max(int(l.GetTotal()), len(past))),
	}, err
}
