package desk

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// startPage previews a mitigation, and starts it.
func startPage() *page {
	return &page{path: "/start", file: "start.tmpl", tab: "start", still: true, show: showStart, actions: map[string]action{"/start": start}}
}

// changePage does the same for a change of a running mitigation.
func changePage() *page {
	const path = "/attacks/{id}/change"
	return &page{path: path, file: "start.tmpl", tab: "now", still: true, show: showStart, actions: map[string]action{path: start}}
}

type startView struct {
	order
	Of        string // how many targets the attack has, if these are not all
	Lasts     time.Duration
	Problem   string // why nothing would be done; empty: something would
	Outdated  bool   // the button was pressed under a preview that no longer holds
	Was       diff   // between that preview and this one
	Rules     diff   // that a change makes
	Verdict   *pb.Verdict
	Would     consequences
	Name      string  // of the customer
	Acts      float64 // addresses
	Strip     strip
	Contacts  []contact // of who must be called instead
	Link      *pb.Exemption
	Digest    string
	Once      string
	May       bool
	Suggests  bool // the user may see suggested rules
	Holders   string
	Vectors   []attack.Vector
	Providers []*pb.UpstreamStatus
	Scrubbers []*pb.ScrubberStatus
	Prepared  *pb.Attack // whose prepared rule this is; nil: none
}

func showStart(ctx context.Context, api *API, r *request) (any, error) {
	q, method := r.URL.Query(), pb.MitigationService_Start_FullMethodName
	prepared, err := fillPrepared(ctx, api, q)
	if err != nil {
		return nil, err
	}
	o, err := orderOf(ctx, api, r.PathValue("id"), q.Get)
	if err != nil {
		return nil, err
	}
	if o.Old != nil {
		method = pb.MitigationService_Change_FullMethodName
	}
	v := startView{order: o, Of: q.Get("of"), May: api.May(method), Holders: holders(method), Once: rand.Text(), Vectors: attack.AllVectors()}
	v.Prepared = prepared
	v.Suggests = o.Target != "" && api.May(pb.MitigationService_Suggest_FullMethodName)
	if v.Scrubbers, err = scrubbers(ctx, api); err != nil {
		return nil, err
	}
	if v.Providers, err = upstreams(ctx, api); err != nil || o.Empty() {
		return v, err
	}
	p, err := o.preview(ctx, api, preparedCost(prepared) == "") // a second estimate would differ from that beside the button
	if err != nil {                                             // said in its place: the page is still of use
		v.Problem = status.Convert(err).Message()
		return v, nil
	}
	m, verdict := p.GetMitigation(), p.GetVerdict()
	if len(m.GetRules()) == 0 || verdict.GetKind() == pb.VerdictKind_VERDICT_KIND_REFUSED {
		v.Problem = verdict.GetText()
		err := v.instead(ctx, api)
		return v, err
	}
	v.Verdict = verdict
	v.Digest = digest(m, verdict)
	v.Would = consequencesOf(m, verdict, p.GetImpact())
	v.Strip = stripOf(m)
	v.Lasts = m.GetLifetime().AsDuration()
	v.Rules = difference(shownRules(o.Old), shownRules(m))
	if life, err := spelling.Duration(o.Life); err == nil && m.GetId() == o.Old.GetId() { // only its end changes
		v.Lasts = life
	}
	for _, p := range prefixes(m.GetPieces()) {
		v.Acts += float64(uint64(1) << (32 - p.Bits()))
	}
	if was := q.Get("was"); was != "" {
		v.Outdated, v.Was = true, difference(strings.FieldsFunc(was, func(r rune) bool { return r == '\r' || r == '\n' }), shownRules(m))
	}
	v.Name, err = nameOf(ctx, api, m.GetCustomer())
	return v, err
}

// instead finds whom to call when the target is a link, on which no rule acts.
func (v *startView) instead(ctx context.Context, api *API) error {
	address, _, _ := strings.Cut(v.Target, "/")
	if _, err := netip.ParseAddr(address); err != nil {
		return nil
	}
	l, err := api.Inventory.Lookup(ctx, &pb.LookupRequest{Address: address})
	if err != nil || l.GetLink() == nil {
		return err
	}
	c, err := customerOf(ctx, api, l.GetLinkCustomer())
	if err != nil {
		return err
	}
	v.Link, v.Contacts = &pb.Exemption{Prefix: l.GetLink().GetPrefix(), Kind: "link", Name: c.GetName()}, contactsOf(c)
	return nil
}

// digest names what a preview said: a mitigation is started only if it still holds.
func digest(m *pb.Mitigation, v *pb.Verdict) string {
	sum := sha256.Sum256([]byte(v.GetKind().String() + "\n" + strings.Join(m.GetRules(), "\n") + "\n" + strings.Join(m.GetRouters(), "\n")))
	return hex.EncodeToString(sum[:])
}

// start starts or changes what was shown. If something else would be done by now nothing is, and the page shows the difference.
func start(ctx context.Context, api *API, f *form) (string, error) {
	o, err := orderOf(ctx, api, f.PathValue("id"), f.PostFormValue)
	switch {
	case err != nil:
		return "", err
	case o.Reason == "":
		return "", status.Error(codes.InvalidArgument, "Give a reason for the audit log.")
	case o.MatchDoubt() != "" && f.PostFormValue("separate") == "":
		return "", status.Error(codes.InvalidArgument, "Match: "+o.MatchDoubt())
	case o.Old.GetPhase() == "over": // its page says why: the button may have been pressed twice
		return "/attacks/" + o.Old.GetId(), nil
	}
	p, err := o.preview(ctx, api, false)
	if err != nil {
		return "", err
	}
	m, verdict := p.GetMitigation(), p.GetVerdict()
	if id := verdict.GetMitigation(); id != "" && verdict.GetCode() == string(reason.AlreadyActive) {
		return "/attacks/" + id, nil // the button was pressed twice, or somebody else was quicker
	}
	if digest(m, verdict) != f.PostFormValue("digest") {
		again := o.Values()
		again.Set("reason", o.Reason)
		again.Set("was", cmp.Or(f.PostFormValue("rules"), "nothing"))
		return o.Path() + "?" + again.Encode(), nil
	}
	if verdict, err = o.carryOut(ctx, api, f.once()); err != nil {
		return "", err
	}
	switch verdict.GetKind() {
	case pb.VerdictKind_VERDICT_KIND_PENDING:
		return api.asked(verdict.GetApproval()), nil
	case pb.VerdictKind_VERDICT_KIND_MITIGATED, pb.VerdictKind_VERDICT_KIND_MERGED:
		return "/attacks/" + verdict.GetMitigation(), nil
	default:
		return "", status.Error(codes.FailedPrecondition, verdict.GetText())
	}
}
