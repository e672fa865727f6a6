package webui

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// incidentsPage returns the page that lists current and past incidents.
func incidentsPage() *page {
	return &page{path: "/incidents", file: "incidents.tmpl", tab: "incidents", static: true, show: showIncidents}
}

// incidentPage returns the page of one incident. It shows the status and the next action, followed
// by the chart, the rules and the folded details.
func incidentPage() *page {
	return &page{
		path: "/incidents/{id}", file: "incident.tmpl", tab: "incidents", dependsOnQuery: true, show: showIncident, redirect: redirectToCircuit,
		actions: map[string]action{"/incidents/{id}/mark": markIncident},
	}
}

type incidentsView struct {
	Incidents []*incidentView
	Filter    *pb.ListIncidentsRequest
	Missing   []string
	Problem   string // error message for an invalid filter
	Older     string // URL of the next page, or empty
}

func showIncidents(ctx context.Context, api *API, r *pageRequest) (any, error) {
	query := r.URL.Query()
	v := incidentsView{Filter: &pb.ListIncidentsRequest{
		Customer: strings.TrimSpace(query.Get("customer")), Target: strings.TrimSpace(query.Get("target")),
		WithHarmless: query.Get("harmless") != "", PageToken: query.Get("before"), Limit: pageSize, WithCircuits: true,
	}}
	list, err := api.Incidents.ListIncidents(ctx, v.Filter)
	if code := status.Code(err); code == codes.InvalidArgument || code == codes.NotFound {
		v.Problem = status.Convert(err).Message()
		return v, nil
	}
	v.Missing = list.GetMissing()
	for _, in := range list.GetIncidents() {
		v.Incidents = append(v.Incidents, &incidentView{Incident: in, Lead: health.IncidentAsAttack(in)})
	}
	if token := list.GetNextPageToken(); token != "" {
		query.Set("before", token)
		v.Older = "/incidents?" + query.Encode()
	}
	return v, err
}

// maxShownMitigations is the number of mitigations that an incident page shows in detail. Each
// needs several API calls, so a customer, whose calls are rate-limited, sees only one.
const maxShownMitigations = 4

// incidentView holds the data of the incident page, or of one row in the list of incidents.
type incidentView struct {
	*pb.Incident
	// Lead is the attack that determines the incident's status.
	Lead *pb.Attack
	// Step is the main action button. It is nil if there is nothing to do.
	Step *actionButton
	// Remedy is the preview of the prepared rule, if starting it is the next action. It is shown in
	// place of the field Step.
	Remedy *startView
	// Started is the mitigation that a person has just started or approved, or nil.
	Started *pb.Mitigation
	// Delivered is true if a router is known to have rules of that mitigation.
	Delivered bool
	Stale     bool // true if the status is outdated
	Rules     []*attackView
	MoreRules []string // IDs of the remaining mitigations
	// Shown is the attack whose details are shown. It is nil if no attack is recorded.
	Shown *pb.AttackSummary
	// Start is the button that starts a rule against the attack in the field Shown. It is nil if no
	// rule can be started, or if the field Step holds the same button.
	Start    *actionButton
	Contacts []contact
	MayMark  bool
	Missing  []string

	query url.Values
}

func showIncident(ctx context.Context, api *API, r *pageRequest) (any, error) {
	got, err := api.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: r.PathValue("id")})
	if status.Code(err) == codes.InvalidArgument {
		return nil, errNotFound
	}
	if err != nil {
		return nil, err
	}
	v := &incidentView{Incident: got.GetIncident(), Lead: health.IncidentAsAttack(got.GetIncident()), Missing: got.GetMissing(), query: r.URL.Query()}
	v.MayMark = api.May(pb.IncidentService_MarkIncident_FullMethodName) && !incident.IsDrill(v.Incident)
	v.Shown = v.selectedAttack()
	if v.GetEnded() == nil && !incident.IsDrill(v.Incident) {
		if err := v.addCurrentState(ctx, api, r); err != nil {
			return nil, err
		}
	}
	if err := v.addMitigations(ctx, api, r); err != nil {
		return nil, err
	}
	v.confirmStart(ctx, api, r.Now)
	return v, nil
}

// confirmationPeriod is how long the page confirms that a mitigation has started. The flow samples
// and the harm check need about that long to show its effect.
const confirmationPeriod = time.Minute

// confirmStart sets v.Started and v.Delivered. While the effect of delivered rules is not known, the
// page does not ask for further rules or a check of the line.
func (v *incidentView) confirmStart(ctx context.Context, api *API, now time.Time) {
	for _, rule := range v.Rules {
		m := rule.M
		byPerson := m.GetPolicy() == "" || m.GetApprovedAt() != nil
		isRecent := now.Sub(utcTime(cmp.Or(m.GetApprovedAt(), m.GetCreated()))) < confirmationPeriod
		if byPerson && isRecent && m.GetPhase() == pb.PhaseActive && len(m.GetRules()) > 0 {
			v.Started = m
			v.Delivered = anyRouterHasRules(ctx, api, m.GetId())
			next := v.Lead.GetAssessment().GetAction()
			// The assessment may still advise the prepared rule that has just been started.
			isDone := next == pb.NextStartRule && v.Lead.GetPrepared() == nil
			if v.Delivered && (isDone || next == pb.NextSuggestRule || next == pb.NextCheckLine) {
				v.Step = nil
			}
			return
		}
	}
}

// anyRouterHasRules reports whether a rule of a mitigation was sent to a router that does not report
// it as refused or missing. It returns false if that is unknown, as it is for customers.
func anyRouterHasRules(ctx context.Context, api *API, mitigation string) bool {
	if !api.May(pb.RuleService_ListRules_FullMethodName) {
		return false
	}
	list, err := api.Rules.ListRules(ctx, &pb.ListRulesRequest{Mitigation: mitigation, PageSize: pageSize})
	if err != nil {
		return false
	}
	for _, rule := range list.GetRules() {
		lacks := map[string]bool{}
		for _, e := range rule.GetEvidence() {
			lacks[e.GetRouter()] = e.GetState() == pb.EvidenceState_EVIDENCE_STATE_REFUSED || e.GetState() == pb.EvidenceState_EVIDENCE_STATE_ABSENT
		}
		for _, session := range rule.GetSessions() {
			if session.GetState() == pb.RuleState_RULE_STATE_SENT && !lacks[session.GetRouter()] {
				return true
			}
		}
	}
	return false
}

// selectedAttack returns the attack that the query selects. By default, it returns the ongoing
// attack that determines the incident's status, or else the latest attack.
func (v *incidentView) selectedAttack() (out *pb.AttackSummary) {
	all := v.GetAttacks()
	if i, err := strconv.Atoi(v.query.Get("attack")); err == nil && i >= 0 && i < len(all) {
		return all[i]
	}
	for _, out = range all {
		if out.GetEnded() == nil && v.statusComesFrom(out.GetAttack()) {
			break
		}
	}
	return out
}

// statusComesFrom reports whether the given attack is the one that determines the incident's
// status. It compares the statuses and the assessments of the two. The API sends no assessments to
// customers, so for them only the statuses are compared.
func (v *incidentView) statusComesFrom(a *pb.Attack) bool {
	ours := v.GetAssessment()
	its := a.GetAssessment()
	return a.GetStatus() == v.GetStatus() && its.GetTarget() == ours.GetTarget() && its.GetAction() == ours.GetAction()
}

// addCurrentState adds the information that the stored incident lacks: the prepared rules, the next
// action and the customer's contacts.
func (v *incidentView) addCurrentState(ctx context.Context, api *API, r *pageRequest) error {
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Customer: v.GetCustomer(), Limit: maxAttacks})
	if err != nil && status.Code(err) != codes.NotFound {
		// NotFound means that the customer was deleted.
		return err
	}
	v.Stale = health.IsStale(list, r.Now)
	current := filter(list.GetAttacks(), func(a *pb.Attack) bool { return a.GetIncident() == v.GetId() })
	if i := slices.IndexFunc(current, v.statusComesFrom); i >= 0 {
		v.Lead = current[i]
	}
	v.Step = nextActionButton(api, v.Lead, current)
	startsPrepared := v.Step != nil && v.Lead.GetPrepared() != nil && strings.HasPrefix(string(v.Step.Href), preparedRulePath)
	if startsPrepared && !v.Stale {
		v.Remedy = previewPreparedRule(ctx, api, v.Lead)
	}
	for _, a := range current {
		shown := v.Shown.GetAttack()
		shownIsOngoing := shown != nil && v.Shown.GetEnded() == nil
		if shownIsOngoing && a.GetVector() == shown.GetVector() && attackURL(a) == attackURL(shown) {
			v.Shown.Attack = a
			v.Start = startButton(api, a)
		}
	}
	if v.Start != nil && v.Step != nil && *v.Start == *v.Step {
		v.Start = nil
	}
	if !health.IsCustomer(v.GetCustomer()) || api.User.CustomerID() != "" {
		return nil
	}
	c, err := fetchCustomer(ctx, api, v.GetCustomer())
	v.Contacts = contactsOf(c)
	return err
}

// addMitigations adds the incident's mitigations to the view: first the one that the query names,
// then the one in the incident's assessment, then the others from newest to oldest.
func (v *incidentView) addMitigations(ctx context.Context, api *API, r *pageRequest) error {
	limit := maxShownMitigations
	if api.User.CustomerID() != "" {
		limit = 1
	}
	seen := map[string]bool{"": true}
	fetched := 0
	for _, id := range slices.Backward(slices.Concat(v.GetMitigations(), []string{v.GetAssessment().GetMitigation(), v.query.Get("rule")})) {
		if seen[id] {
			continue
		}
		seen[id] = true
		if fetched == limit {
			v.MoreRules = append(v.MoreRules, id)
			continue
		}
		fetched++
		rule, err := buildAttackView(ctx, api, r, id)
		if code := status.Code(err); code == codes.NotFound || code == codes.InvalidArgument {
			// Incidents are retained longer than mitigations.
			continue
		}
		if err != nil {
			return err
		}
		// After the cluster is restored from a backup, the ID may belong to a different, later
		// mitigation.
		reusedID := v.GetEnded() != nil && rule.Since.Sub(utcTime(v.GetEnded())) > incident.ResumeWithin && id != v.query.Get("rule")
		if rule.M.GetCustomer() == v.GetCustomer() && !reusedID {
			v.Rules = append(v.Rules, rule)
		}
	}
	return nil
}

// markIncident handles the "Not an attack" form, which marks an incident as a false alarm. While
// automatic rules are active, the form has a "withdraw" field. In that case, markIncident instead
// withdraws the selected mitigations and declares their traffic legitimate. The incident history
// records such a withdrawal without a separate mark.
func markIncident(ctx context.Context, api *API, f *form) (outcome, error) {
	req := &pb.MarkIncidentRequest{Id: f.PathValue("id"), NotAnAttack: f.PostFormValue("undo") == "", Reason: f.reason()}
	back := "/incidents/" + url.PathEscape(req.GetId())
	if !f.PostForm.Has("withdraw") {
		_, err := api.Incidents.MarkIncident(ctx, req)
		if !req.GetNotAnAttack() {
			return confirm(back, "The incident counts as an attack again."), err
		}
		return confirm(back, "The incident is marked as a false alarm."), err
	}
	ids := f.PostForm["rule"]
	if len(ids) == 0 {
		return outcome{}, fieldErrors{"rule": "select the mitigations whose traffic is legitimate"}
	}
	for i, id := range ids {
		order := &pb.WithdrawRequest{RequestId: f.requestID() + id, Reason: req.GetReason(), Id: id, Legitimate: true}
		_, err := api.Mitigations.Withdraw(ctx, order)
		if err != nil && i > 0 {
			err = status.Errorf(status.Code(err), "withdrew %s, but cannot withdraw %s: %s", strings.Join(ids[:i], ", "), id, status.Convert(err).Message())
		}
		if err != nil {
			return outcome{}, err
		}
	}
	return confirm(back, "Withdrawn as a false alarm: %s.", strings.Join(ids, ", ")), nil
}

// SelectsAttack reports whether the URL selects an attack, whose details are then unfolded.
func (v *incidentView) SelectsAttack() bool { return v.query.Has("attack") || v.GetId() == "" }

// Victim returns the display name of the attacked customer or infrastructure, or of the circuit.
func (v *incidentView) Victim() string {
	if incident.IsCircuitIncident(v.Incident) {
		return "Transit circuit " + v.GetUpstream()
	}
	return customerName(v.Lead)
}

// Outcome returns the incident's outcome as display text.
func (v *incidentView) Outcome() string { return incident.Outcome(v.Incident) }

// MayHaveEvidence reports whether the incident is of a kind for which source addresses are exported.
func (v *incidentView) MayHaveEvidence() bool {
	return v.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && !v.GetMark().GetNotAnAttack() && !incident.IsDrill(v.Incident)
}

// Exceptable returns the shown mitigations that the user may withdraw while declaring their traffic
// legitimate, which creates an exception.
func (v *incidentView) Exceptable() []*attackView {
	return filter(v.Rules, func(rule *attackView) bool { return rule.May.Except })
}

// With returns the URL of the incident page with one query parameter changed.
func (v *incidentView) With(name string, value any) string {
	query := url.Values{}
	maps.Copy(query, v.query)
	query.Set(name, fmt.Sprint(value))
	return "/incidents/" + v.GetId() + "?" + query.Encode()
}
