package desk

import (
	"cmp"
	"context"
	"crypto/rand"
	"html/template"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/config/spelling"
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
	// Problem explains why the form would have no effect. It is empty if the form can be submitted.
	Problem string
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
	v.Edited = q.Has("edited")
	v.Suggests = o.Target != "" && api.May(pb.MitigationService_Suggest_FullMethodName)
	if v.Scrubbers, err = listScrubbers(ctx, api); err != nil {
		return nil, err
	}
	v.Providers, err = listUpstreams(ctx, api)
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
	v.Rules = diffRules(displayRules(o.Old), displayRules(m))
	if life, err := spelling.Duration(o.Life); err == nil && m.GetId() == o.Old.GetId() {
		// The mitigation keeps its ID, so only its end time changes.
		v.Lasts = life
	}
	for _, p := range parseIPv4Prefixes(m.GetPieces()) {
		v.Acts += float64(uint64(1) << (32 - p.Bits()))
	}
	if was := q.Get("was"); was != "" {
		v.Outdated, v.Was = true, diffRules(strings.FieldsFunc(was, func(r rune) bool { return r == '\r' || r == '\n' }), displayRules(m))
	}
	v.Name, err = fetchCustomerName(ctx, api, m.GetCustomer())
	return v, err
}

// addPreview previews the form, and reports whether it can be submitted. If not, v.Problem holds
// the reason, which is shown in place of the preview so that the user can correct the form.
func (v *startView) addPreview(ctx context.Context, api *API, withImpact bool) bool {
	p, err := v.preview(ctx, api, withImpact)
	if err != nil {
		v.Problem = status.Convert(err).Message()
		return false
	}
	m, verdict := p.GetMitigation(), p.GetVerdict()
	if len(m.GetRules()) == 0 || verdict.GetKind() == pb.VerdictKind_VERDICT_KIND_REFUSED {
		v.Problem = verdict.GetText()
		return false
	}
	v.Verdict = verdict
	v.Digest = v.previewDigest(p)
	v.Would = mitigationEffectsOf(m, verdict, p.GetImpact())
	v.Lasts = m.GetLifetime().AsDuration()
	return true
}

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
func handleStartOrChange(ctx context.Context, api *API, f *form) (string, error) {
	o, err := parseMitigationForm(ctx, api, f.PathValue("id"), f.PostForm)
	switch {
	case err != nil:
		return "", err
	case f.PostForm.Has("preview"):
		return o.url(nil) + "#would", nil
	case o.Reason == "":
		return "", status.Error(codes.InvalidArgument, "Give a reason for the audit log.")
	case o.MatchDoubt() != "" && f.PostFormValue("separate") == "":
		return "", status.Error(codes.InvalidArgument, "Match: "+o.MatchDoubt())
	case o.AlwaysTrueDoubt() != "" && f.PostFormValue("always_true") == "":
		return "", status.Error(codes.InvalidArgument, "Match: "+o.AlwaysTrueDoubt())
	case o.Old.GetPhase() == "over":
		// The mitigation has ended, perhaps because this form was submitted twice. Its page
		// explains why.
		return "/attacks/" + o.Old.GetId(), nil
	}
	p, err := o.preview(ctx, api, false)
	if err != nil {
		return "", err
	}
	if !strings.HasPrefix(f.PostFormValue("digest"), o.digest()+".") {
		return o.url(url.Values{"edited": {"yes"}}), nil
	}
	verdict := p.GetVerdict()
	if id := verdict.GetMitigation(); id != "" && verdict.GetCode() == string(reason.AlreadyActive) {
		return "/attacks/" + id, nil // The form was submitted twice, or another user was faster.
	}
	if to, err := revisedRuleURL(ctx, api, f); to != "" || err != nil {
		return to, err
	}
	if o.previewDigest(p) != f.PostFormValue("digest") {
		return o.url(url.Values{"was": {cmp.Or(f.PostFormValue("rules"), "nothing")}}), nil
	}
	if verdict, err = o.submit(ctx, api, f.requestID()); err != nil {
		return "", err
	}
	switch verdict.GetKind() {
	case pb.VerdictKind_VERDICT_KIND_PENDING:
		return api.approvalURL(verdict.GetApproval()), nil
	case pb.VerdictKind_VERDICT_KIND_MITIGATED, pb.VerdictKind_VERDICT_KIND_MERGED:
		return "/attacks/" + verdict.GetMitigation(), nil
	default:
		return "", status.Error(codes.FailedPrecondition, verdict.GetText())
	}
}
