package webui

import (
	"context"
	"crypto/rand"
	"html/template"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fillFromPreparedRule fills in the start form from an attack's prepared rule, which is a suggested
// rule that awaits an operator, and returns that attack. The form field "prepared" holds the
// attack's ID; if it is empty, the result is nil. The form field "target" distinguishes attacks to
// which two detectors gave the same ID.
func fillFromPreparedRule(ctx context.Context, api *API, fields url.Values) (*pb.Attack, error) {
	id := fields.Get("prepared")
	if id == "" {
		return nil, nil
	}
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: maxAttacks})
	if err != nil {
		return nil, err
	}
	candidates := filter(list.GetAttacks(), func(a *pb.Attack) bool {
		return a.GetPrepared() != nil && slices.Contains(a.GetTargets(), fields.Get("target"))
	})
	i := slices.IndexFunc(candidates, func(a *pb.Attack) bool { return a.GetAttackId() == id })
	if len(candidates) == 1 {
		// Use the only candidate even if its ID differs. Another collector's report may have
		// changed the attack's ID since the button was rendered.
		i = 0
	}
	if i < 0 {
		return nil, status.Error(codes.NotFound, "This attack no longer has a prepared rule: the attack may have ended or already be mitigated.")
	}
	setPreparedFields(fields, candidates[i].GetPrepared())
	return candidates[i], nil
}

// setPreparedFields sets the fields of the start form to those of a prepared rule.
func setPreparedFields(fields url.Values, order *pb.StartRequest) {
	fields.Set("target", strings.Join(order.GetTargets(), " "))
	fields.Set("match", order.GetMatch())
	fields.Set("do", "discard")
	if rate := order.GetAction().GetRate(); rate != "" {
		fields.Set("do", "rate")
		fields.Set("rate", rate)
	}
}

// livePreviewTimeout is how long an incident page waits for the leader's preview. A leader that has
// failed without closing its connections would otherwise hold up the whole page.
const livePreviewTimeout = 2 * time.Second

// previewPreparedRule returns the preview of an attack's prepared rule, or nil if the rule cannot
// be started. It does not query the flow store, because live pages call it at every update.
func previewPreparedRule(ctx context.Context, api *API, a *pb.Attack) *startView {
	ctx, cancel := context.WithTimeout(ctx, livePreviewTimeout)
	defer cancel()
	fields := url.Values{}
	setPreparedFields(fields, a.GetPrepared())
	o, err := parseMitigationForm(ctx, api, "", fields)
	v := &startView{mitigationForm: o, Prepared: a, Origin: preparedRuleQuery(a), Once: rand.Text()}
	if err != nil || !v.addPreview(ctx, api, false) {
		return nil
	}
	return v
}

// revisedRuleURL checks a form from an incident page, which may have been open for long. If the
// detector has revised the prepared rule since, it returns the URL that previews the new rule.
// Otherwise, and for all other forms, it returns "".
func revisedRuleURL(ctx context.Context, api *API, f *form) (string, error) {
	origin, err := url.ParseQuery(f.PostFormValue("origin"))
	if err != nil {
		return "", status.Error(codes.InvalidArgument, "The form is damaged. Reload the page.")
	}
	current := maps.Clone(origin)
	a, err := fillFromPreparedRule(ctx, api, current)
	if a == nil {
		return "", err
	}
	for _, name := range []string{"target", "match", "do", "rate"} {
		if current.Has(name) && current.Get(name) != f.PostFormValue(name) {
			origin.Set("was", f.PostFormValue("rules"))
			return "/start?" + origin.Encode(), nil
		}
	}
	return "", nil
}

// preparedRulePath is the beginning of the URL that previews a prepared rule.
const preparedRulePath = "/start?prepared="

// preparedRuleQuery returns the URL query that identifies an attack to fillFromPreparedRule. The
// attack must have a target.
func preparedRuleQuery(a *pb.Attack) string {
	return url.Values{"prepared": {a.GetAttackId()}, "target": {a.GetTargets()[0]}}.Encode()
}

// preparedRuleButton returns the button that opens the preview of an attack's prepared rule, or nil
// if the attack has none.
func preparedRuleButton(a *pb.Attack) *actionButton {
	if a.GetPrepared() == nil || len(a.GetTargets()) == 0 {
		return nil
	}
	return &actionButton{template.URL("/start?" + preparedRuleQuery(a)), "Start the prepared rule: " + preparedActionText(a) + " …"}
}

func preparedActionText(a *pb.Attack) string {
	return display.PreparedAction(a.GetProposal().GetLimitBitsPerSecond(), a.GetPrepared().GetAction().GetRate())
}

// preparedEffectText describes the detector's estimate of the effect of an attack's prepared rule.
// It returns "" if there is no estimate.
func preparedEffectText(a *pb.Attack) string {
	if p := a.GetProposal(); p != nil {
		return display.ProposalCost(p.GetDeliveredWith(), p.GetDeliveredWithout(), p.GetLegitimateShare(), a.GetDoubtful())
	}
	if e := a.GetSignatureEffect(); e != nil {
		return display.SignatureCost(e.GetAttackShare(), e.LegitimateShare)
	}
	return ""
}
