package webui

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"html/template"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// startPage returns the page that previews and starts a mitigation.
func startPage() *page {
	return &page{path: "/start", file: "start.tmpl", tab: "start", static: true, show: showStart, actions: map[string]action{"/start": handleStartOrChange}}
}

// changePage returns the page that previews and applies a change to a running mitigation.
func changePage() *page {
	const path = "/attacks/{id}/change"
	return &page{path: path, file: "start.tmpl", tab: "now", static: true, show: showStart, actions: map[string]action{path: handleStartOrChange}}
}

type startView struct {
	mitigationForm
	// Of is the total number of the attack's targets if the form contains only some of them.
	// Otherwise it is empty.
	Of    string
	Lasts time.Duration
	// Form holds the values of the fields, and the errors that the preview found in them.
	Form *formState
	// Problem explains why the form would have no effect, if the cause is not in one field.
	Problem string
	// Running is the mitigation that already has the form's rules, or nil. The form extends it.
	Running *pb.Mitigation
	// Requested is true if the user pressed Preview, which moves the focus to the preview.
	Requested bool
	// Edited is true if the form was submitted with values that had not been previewed.
	Edited bool
	// Outdated is true if the form was submitted with a preview that had become outdated.
	Outdated bool
	// Was is set if the field Outdated is true. It holds the difference between the rules of the
	// outdated preview and those of the current preview.
	Was ruleDiff
	// Rules is the difference between the mitigation's current rules and the previewed ones.
	Rules   ruleDiff
	Verdict *pb.Verdict
	Would   mitigationEffects
	Name    string  // the customer's name
	Acts    float64 // number of affected IPv4 addresses
	Strip   addressStrip
	// Contacts holds the customer's contacts if the target is a point-to-point link address. No
	// rule may act on such an address, so the user has to call the customer.
	Contacts []contact
	Link     *pb.Exemption
	Digest   string
	Once     string
	May      bool
	// Suggests is true if the page links to the suggested rules for the target.
	Suggests  bool
	Holders   string
	Vectors   []attack.Vector
	Providers []*pb.UpstreamStatus
	// Offloads names the providers that take FlowSpec rules and whose circuits are full.
	Offloads  []string
	Scrubbers []*pb.ScrubberStatus
	// Prepared is the attack whose prepared rule filled in the form, or nil.
	Prepared *pb.Attack
	// Origin identifies that attack if the form is on its incident's page; see revisedRuleURL.
	Origin string
}

func showStart(ctx context.Context, api *API, r *pageRequest) (any, error) {
	q, method := r.URL.Query(), pb.MitigationService_Start_FullMethodName
	prepared, err := fillFromPreparedRule(ctx, api, q)
	if err != nil {
		return nil, err
	}
	o, err := parseMitigationForm(ctx, api, r.PathValue("id"), q)
	if err != nil {
		return nil, err
	}
	if o.Old != nil {
		method = pb.MitigationService_Change_FullMethodName
	}
	v := startView{mitigationForm: o, Of: q.Get("of"), May: api.May(method), Holders: staffRolesAllowed(method), Once: rand.Text(), Vectors: attack.AllVectors()}
	v.Prepared = prepared
	v.Edited, v.Requested = q.Has("edited"), q.Has("shown")
	v.Form = newFormState(o.valuesWithReason(), nil)
	v.Suggests = o.Target != "" && api.May(pb.MitigationService_Suggest_FullMethodName)
	if v.Scrubbers, err = listScrubbers(ctx, api); err != nil {
		return nil, err
	}
	v.Providers, err = listUpstreams(ctx, api)
	for _, u := range v.Providers {
		if u.GetFull() && len(u.GetFlowspec()) > 0 {
			v.Offloads = append(v.Offloads, u.GetName())
		}
	}
	v.Providers = slices.DeleteFunc(v.Providers, (*pb.UpstreamStatus).GetRefusesBlackholes)
	if err != nil || o.Empty() {
		return v, err
	}
	// Request no impact estimate if the prepared rule already has one. A second estimate would
	// differ from the one shown next to the rule's button.
	if !v.addPreview(ctx, api, preparedEffectText(prepared) == "") {
		err := v.addLinkContacts(ctx, api)
		return v, err
	}
	m := v.Would.M
	v.Strip = addressStripOf(m)
	v.Rules = diffRules(display.Rules(o.Old), display.Rules(m))
	if life, err := spelling.Duration(o.Life); err == nil && m.GetId() == o.Old.GetId() {
		// The mitigation keeps its ID, so only its end time changes.
		v.Lasts = life
	}
	for _, p := range parseIPv4Prefixes(m.GetPieces()) {
		v.Acts += float64(uint64(1) << (32 - p.Bits()))
	}
	if was := q.Get("was"); was != "" {
		v.Outdated, v.Was = true, diffRules(strings.FieldsFunc(was, func(r rune) bool { return r == '\r' || r == '\n' }), display.Rules(m))
	}
	v.Name, err = fetchCustomerName(ctx, api, m.GetCustomer())
	return v, err
}

// addPreview previews the form, and reports whether it can be submitted. If not, v.Form or
// v.Problem holds the reason, so that the user can correct the form.
func (v *startView) addPreview(ctx context.Context, api *API, withImpact bool) bool {
	p, err := v.preview(ctx, api, withImpact)
	m, verdict := p.GetMitigation(), p.GetVerdict()
	v.Lasts = m.GetLifetime().AsDuration()
	if isAlreadyActive(verdict) {
		v.Running = m
		v.Lasts, err = v.extension(m)
	}
	if err != nil {
		v.Form = newFormState(v.valuesWithReason(), err)
		v.Problem = v.Form.problem
		return false
	}
	v.Verdict = verdict
	v.Digest = v.previewDigest(p)
	v.Would = mitigationEffectsOf(m, verdict, p.GetImpact())
	return true
}

// isAlreadyActive reports whether the verdict says that a running mitigation has the requested rules.
func isAlreadyActive(v *pb.Verdict) bool { return v.GetCode() == string(reason.AlreadyActive) }

// EditURL returns the URL of the full form with the same values.
func (v startView) EditURL() template.URL {
	return template.URL(v.url(nil))
}

// addLinkContacts sets v.Link and the contacts of the link's customer if the target is a link
// address. No rule may act on a link, so the user has to call the customer instead.
func (v *startView) addLinkContacts(ctx context.Context, api *API) error {
	address, _, _ := strings.Cut(v.Target, "/")
	if _, err := netip.ParseAddr(address); err != nil {
		return nil
	}
	l, err := api.Inventory.Lookup(ctx, &pb.LookupRequest{Address: address})
	if err != nil || l.GetLink() == nil {
		return err
	}
	c, err := fetchCustomer(ctx, api, l.GetLinkCustomer())
	if err != nil {
		return err
	}
	v.Link, v.Contacts = &pb.Exemption{Prefix: l.GetLink().GetPrefix(), Kind: "link", Name: c.GetName()}, contactsOf(c)
	return nil
}

// previewDigest identifies a preview by two hashes, separated by a dot. The first covers what the
// form asks for, and the second the verdict kind, rules and routers that would result.
func (o mitigationForm) previewDigest(p *pb.PreviewResponse) string {
	m := p.GetMitigation()
	return o.digest() + "." + hashOf(slices.Concat([]string{p.GetVerdict().GetKind().String()}, m.GetRules(), m.GetRouters())...)
}

// handleStartOrChange handles the form that starts or changes a mitigation. The rule comes from the
// submitted fields alone. If they or their result differ from the preview that the user saw, it
// changes nothing and returns the URL of a new preview.
func handleStartOrChange(ctx context.Context, api *API, f *form) (outcome, error) {
	o, err := parseMitigationForm(ctx, api, f.PathValue("id"), f.PostForm)
	if err != nil {
		return outcome{}, err
	}
	if f.PostForm.Has("preview") {
		return outcome{next: o.url(url.Values{"shown": {"yes"}})}, nil
	}
	if err := checkReason(f); err != nil {
		return outcome{}, err
	}
	wasPreviewed := strings.HasPrefix(f.PostFormValue("digest"), o.digest()+".")
	if wasPreviewed && o.Old.GetPhase() == pb.PhaseOver {
		// If this form has ended the mitigation and was submitted twice, the API repeats its
		// response. Otherwise it refuses the change.
		return o.apply(ctx, api, f)
	}
	p, err := o.preview(ctx, api, false)
	if err != nil {
		return outcome{}, err
	}
	if !wasPreviewed {
		return outcome{next: o.url(url.Values{"edited": {"yes"}})}, nil
	}
	isCurrent := o.previewDigest(p) == f.PostFormValue("digest")
	if isAlreadyActive(p.GetVerdict()) {
		if !isCurrent {
			// The form was submitted twice, or another user was faster. The API knows which.
			return o.apply(ctx, api, f)
		}
		life, err := o.extension(p.GetMitigation())
		if err != nil {
			return outcome{}, err
		}
		return extend(ctx, api, f, &pb.ExtendRequest{Id: p.GetMitigation().GetId(), Lifetime: durationpb.New(life)})
	}
	if to, err := revisedRuleURL(ctx, api, f); to != "" || err != nil {
		return outcome{next: to}, err
	}
	if !isCurrent {
		return outcome{next: o.url(url.Values{"was": {cmp.Or(f.PostFormValue("rules"), "nothing")}})}, nil
	}
	return o.apply(ctx, api, f)
}

// checkReason returns an error if the submitted form lacks the reason.
func checkReason(f *form) error {
	if f.reason() == "" {
		return fieldErrors{"reason": "give a reason for the audit log"}
	}
	return nil
}

// apply starts or changes the mitigation, and describes the result.
func (o mitigationForm) apply(ctx context.Context, api *API, f *form) (outcome, error) {
	o.Reason = f.reason()
	r, err := o.submit(ctx, api, f.requestID())
	if err != nil {
		return outcome{}, err
	}
	m, verdict := r.GetMitigation(), r.GetVerdict()
	switch kind := verdict.GetKind(); {
	case kind == pb.VerdictKind_VERDICT_KIND_PENDING:
		return api.awaitsApproval(verdict), nil
	case isAlreadyActive(verdict), kind != pb.VerdictKind_VERDICT_KIND_MITIGATED && kind != pb.VerdictKind_VERDICT_KIND_MERGED:
		return outcome{}, status.Error(codes.FailedPrecondition, verdict.GetText())
	}
	id := verdict.GetMitigation()
	what := id + " is accepted"
	if o.Old != nil && o.Old.GetId() == id {
		what = id + " is changed"
	} else if o.Old != nil {
		what = fmt.Sprintf("%s replaces %s", id, o.Old.GetId())
	}
	return confirm("/attacks/"+id, "%s: %s for %s, until %s UTC.", what, display.Action(m.GetAction()), targetsText(m.GetTargets()), formatTimeOfDay(m.GetExpires())), nil
}
