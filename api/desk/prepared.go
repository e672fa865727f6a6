package desk

import (
	"context"
	"crypto/rand"
	"html/template"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/format"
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
	fields.Set("reason", "prepared rule")
	fields.Set("do", "discard")
	if rate := order.GetAction().GetRate(); rate != "" {
		fields.Set("do", "rate")
		fields.Set("rate", rate)
	}
}

// previewPreparedRule returns the preview of an attack's prepared rule, or nil if the rule cannot
// be started. It does not query the flow store, because live pages call it at every update.
func previewPreparedRule(ctx context.Context, api *API, a *pb.Attack) *startView {
	fields := url.Values{}
	setPreparedFields(fields, a.GetPrepared())
	o, err := parseMitigationForm(ctx, api, "", fields.Get)
	v := &startView{mitigationForm: o, Prepared: a, Once: rand.Text()}
	if err != nil || !v.addPreview(ctx, api, false) {
		return nil
	}
	return v
}

// preparedRulePath is the beginning of the URL that previews a prepared rule.
const preparedRulePath = "/start?prepared="

// preparedRuleButton returns the button that opens the preview of an attack's prepared rule, or nil
// if the attack has none.
func preparedRuleButton(a *pb.Attack) *actionButton {
	if a.GetPrepared() == nil || len(a.GetTargets()) == 0 {
		return nil
	}
	href := preparedRulePath + url.QueryEscape(a.GetAttackId()) + "&target=" + url.QueryEscape(a.GetTargets()[0])
	return &actionButton{template.URL(href), "Start the prepared rule: " + preparedActionText(a) + " …"}
}

func preparedActionText(a *pb.Attack) string {
	return format.PreparedAction(a.GetProposal().GetLimitBitsPerSecond(), a.GetPrepared().GetAction().GetRate())
}

// preparedEffectText describes the detector's estimate of the effect of an attack's prepared rule.
// It returns "" if there is no estimate.
func preparedEffectText(a *pb.Attack) string {
	if p := a.GetProposal(); p != nil {
		return format.ProposalCost(p.GetDeliveredWith(), p.GetDeliveredWithout(), p.GetLegitimateShare(), a.GetDoubtful())
	}
	if e := a.GetSignatureEffect(); e != nil {
		return format.SignatureCost(e.GetAttackShare(), e.LegitimateShare)
	}
	return ""
}
