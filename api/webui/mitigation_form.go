package webui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// choiceKeep is the form value that leaves the vector or the action of a mitigation unchanged.
const choiceKeep = "keep"

// mitigationForm holds the fields of the form that starts or changes a mitigation.
type mitigationForm struct {
	// Old is the mitigation to change. It is nil if the form starts a new one.
	Old                                         *pb.Mitigation
	Target, Vector, Match, Life, Groups, Reason string
	// Do selects the kind of action, such as "rate" or "discard". Rate, Upstream, Redirect, Copy,
	// Mark and Scrubber each hold the argument for one kind.
	Do, Rate, Upstream, Redirect, Copy, Mark string
	Scrubber                                 string
}

// previewFields returns pointers to the fields that affect the preview, keyed by their names in the
// HTML form.
func (o *mitigationForm) previewFields() map[string]*string {
	return map[string]*string{
		"target": &o.Target, "vector": &o.Vector, "match": &o.Match, "life": &o.Life, "groups": &o.Groups, "do": &o.Do,
		"rate": &o.Rate, "upstream": &o.Upstream, "redirect": &o.Redirect, "copy": &o.Copy, "mark": &o.Mark, "scrubber": &o.Scrubber,
	}
}

// Values returns the form fields on which the preview depends.
func (o mitigationForm) Values() url.Values {
	out := url.Values{}
	for name, field := range o.previewFields() {
		out.Set(name, *field)
	}
	return out
}

// valuesWithReason returns all fields of the form.
func (o mitigationForm) valuesWithReason() url.Values {
	fields := o.Values()
	fields.Set("reason", o.Reason)
	return fields
}

// Path returns the URL path of the form.
func (o mitigationForm) Path() string {
	if o.Old != nil {
		return "/attacks/" + o.Old.GetId() + "/change"
	}
	return "/start"
}

// url returns the URL that shows the form with its values and their preview. The argument more
// holds further query parameters.
func (o mitigationForm) url(more url.Values) string {
	fields := o.valuesWithReason()
	maps.Copy(fields, more)
	return o.Path() + "?" + fields.Encode()
}

// defaultRate is the rate limit that a new form suggests.
const defaultRate = "60Mbps"

// parseMitigationForm reads the form's fields. Only a field that is absent gets a default, never
// one that the user has emptied. If id is not empty, it fetches that mitigation as the one to
// change.
func parseMitigationForm(ctx context.Context, api *API, id string, fields url.Values) (mitigationForm, error) {
	o := mitigationForm{Do: "rate", Rate: defaultRate, Reason: strings.TrimSpace(fields.Get("reason"))}
	if id != "" {
		got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
		if err != nil {
			return o, err
		}
		o.Old = got.GetMitigation()
		o.Do, o.Vector = choiceKeep, choiceKeep
		o.Target = strings.Join(o.Old.GetTargets(), " ")
		o.Rate = cmp.Or(o.Old.GetAction().GetRate(), defaultRate)
	}
	for name, field := range o.previewFields() {
		if fields.Has(name) {
			*field = strings.TrimSpace(fields.Get(name))
		}
	}
	noVector := o.Vector == "" || o.Vector == choiceKeep
	if words := strings.Fields(o.Match); noVector && len(words) > 1 && words[0] == "vector" {
		// The match may begin with "vector NAME", as on the command line.
		o.Vector, o.Match = words[1], strings.Join(words[2:], " ")
	}
	return o, nil
}

// splitList splits user input at commas, spaces and semicolons.
func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == ';' })
}

// Packets returns the vector and the match as one match expression for the API.
func (o mitigationForm) Packets() string {
	if o.Vector == "" || o.Vector == choiceKeep {
		return o.Match
	}
	return strings.TrimSpace("vector " + o.Vector + " " + o.Match)
}

// Taken returns a short description of the matched packets, for the label of the submit button.
func (o mitigationForm) Taken() string {
	if others := strings.Count(o.Match, ";"); others > 0 {
		return formatCount(others+1) + " matches"
	}
	return cmp.Or(o.Packets(), "every packet")
}

// KeepsMatch reports whether the form changes a mitigation without changing its match.
func (o mitigationForm) KeepsMatch() bool {
	return o.Old != nil && o.Vector == choiceKeep && o.Match == ""
}

// Empty reports whether there is nothing to preview yet.
func (o mitigationForm) Empty() bool {
	if o.Old == nil {
		return o.Target == ""
	}
	keepsActionAndLifetime := o.Do == choiceKeep && o.Life == ""
	return o.KeepsMatch() && keepsActionAndLifetime && slices.Equal(splitList(o.Target), o.Old.GetTargets())
}

// selectedAction returns the action that the form selects. It returns nil if the vector's policy
// chooses the action, or if the mitigation keeps its current action without getting a new vector.
func (o mitigationForm) selectedAction() (*pb.Action, error) {
	missing := func(argument, what string) error {
		if argument != "" {
			return nil
		}
		return fieldErrors{formFieldOf("action", o.Values()): "specify " + what}
	}
	switch o.Do {
	case "rate":
		return &pb.Action{Rate: withBitsAsDefault(o.Rate)}, missing(o.Rate, "a rate, such as "+defaultRate)
	case "discard":
		return &pb.Action{Discard: true}, nil
	case "rtbh":
		return &pb.Action{Rtbh: true}, nil
	case "upstream":
		return &pb.Action{Upstream: o.Upstream}, missing(o.Upstream, "a provider")
	case "scrubber":
		return &pb.Action{Scrubber: o.Scrubber}, missing(o.Scrubber, "a scrubber")
	case "redirect":
		if _, err := netip.ParseAddr(o.Redirect); err == nil {
			return &pb.Action{RedirectIp: o.Redirect}, nil
		}
		return &pb.Action{Redirect: o.Redirect}, missing(o.Redirect, "the route target of a VRF, or a next hop")
	case "copy":
		return &pb.Action{RedirectIp: o.Copy, Copy: true}, missing(o.Copy, "the address to copy to")
	case "mark":
		return &pb.Action{Mark: o.Mark}, missing(o.Mark, "a DSCP")
	case "policy":
		if o.Vector == choiceKeep {
			return nil, missing("", "a vector, so that its policy can choose the action")
		}
		return nil, missing(o.Vector, "a vector, so that its policy can choose the action")
	case choiceKeep:
		if o.Vector != "" && o.Vector != choiceKeep {
			// Send the current action explicitly. With a new vector and no action, the vector's
			// policy would choose the action.
			return o.Old.GetAction(), nil
		}
		return nil, nil
	default:
		return nil, fieldErrors{"do": fmt.Sprintf("%.40q is not a valid choice", o.Do)}
	}
}

// previewRequest converts the form into a preview request that contains either a start request or a
// change request.
func (o mitigationForm) previewRequest(requestID string) (*pb.PreviewRequest, error) {
	invalid := fieldErrors{}
	action, err := o.selectedAction()
	if e, ok := errors.AsType[fieldErrors](err); ok {
		invalid = e
	}
	var lifetime *durationpb.Duration
	if o.Life != "" {
		life, err := spelling.Duration(o.Life)
		if err == nil && life <= 0 {
			invalid["life"] = "the lifetime must be greater than 0, such as 30m"
		}
		invalid.add("life", err)
		lifetime = durationpb.New(life)
	}
	targets := splitList(o.Target)
	if len(targets) == 0 {
		invalid["target"] = "enter an address or a prefix"
	}
	if len(invalid) > 0 {
		return nil, invalid
	}
	auditReason := cmp.Or(o.Reason, "preview")
	if o.Old == nil {
		return &pb.PreviewRequest{Start: &pb.StartRequest{
			RequestId: requestID, Reason: auditReason, Targets: targets, Match: o.Packets(), Action: action, Lifetime: lifetime, Groups: splitList(o.Groups),
		}}, nil
	}
	change := &pb.ChangeRequest{RequestId: requestID, Reason: auditReason, Id: o.Old.GetId(), Action: action, Lifetime: lifetime}
	if !slices.Equal(targets, o.Old.GetTargets()) {
		change.Targets = targets
	}
	if !o.KeepsMatch() {
		change.Match = wrapperspb.String(o.Packets())
	}
	return &pb.PreviewRequest{Change: change}, nil
}

// digest returns a hash of everything that the form asks for, apart from the reason. It returns ""
// if the form is invalid.
func (o mitigationForm) digest() string {
	o.Reason = ""
	req, err := o.previewRequest("")
	if err != nil {
		return ""
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(req)
	if err != nil {
		return ""
	}
	return hashOf(string(data))
}

// preview returns what the form would do. If the form would be refused, it returns an error.
func (o mitigationForm) preview(ctx context.Context, api *API, withImpact bool) (*pb.PreviewResponse, error) {
	req, err := o.previewRequest("")
	if err != nil {
		return nil, err
	}
	req.WithImpact = withImpact
	p, err := api.Mitigations.Preview(ctx, req)
	if err != nil {
		return nil, err
	}
	verdict := p.GetVerdict()
	if len(p.GetMitigation().GetRules()) > 0 && verdict.GetKind() != pb.VerdictKind_VERDICT_KIND_REFUSED {
		return p, nil
	}
	if name := o.fieldToBlame(reason.Code(verdict.GetCode())); name != "" {
		return nil, fieldErrors{name: verdict.GetText()}
	}
	return nil, status.Error(codes.FailedPrecondition, verdict.GetText())
}

// fieldToBlame returns the name of the field that the user must correct after a refusal with the
// given code, or "" if the cause is not in one field.
func (o mitigationForm) fieldToBlame(code reason.Code) string {
	switch code {
	case reason.TargetNotOfficial, reason.TargetProtected, reason.TargetUnassigned, reason.TargetBuiltIn, reason.TargetEverything, reason.Infrastructure,
		reason.TargetsSpanCustomers, reason.TooWide, reason.RTBHTooWide, reason.NothingLeft, reason.TooManyPieces, reason.NotYours:
		return "target"
	case reason.TooVague, reason.UnsafeMatch, reason.SourceProtected, reason.TooManyVariants:
		return "match"
	case reason.RateTooLow, reason.RedirectTarget, reason.ActionFamily, reason.UnknownUpstream, reason.UpstreamUnfit, reason.UnknownScrubber,
		reason.ScrubberUnavailable, reason.ScrubberFull:
		return formFieldOf("action", o.Values())
	case reason.LifetimeTooLong:
		return "life"
	default:
		if code == reason.NoRouter && o.Groups != "" {
			return "groups"
		}
		return ""
	}
}

// extension returns the lifetime to which the form would extend m, a running mitigation that already
// has the form's rules. If the form would not make m last longer, it returns an error.
func (o mitigationForm) extension(m *pb.Mitigation) (time.Duration, error) {
	life, err := spelling.Duration(o.Life)
	if err != nil || life <= time.Until(utcTime(m.GetExpires())) {
		return 0, fieldErrors{"life": fmt.Sprintf("%s already does exactly this until %s UTC. To extend it, enter a lifetime that ends later",
			m.GetId(), formatTimeOfDay(m.GetExpires()))}
	}
	return life, nil
}

// writeResponse is the response to a request that starts or changes a mitigation.
type writeResponse interface {
	GetVerdict() *pb.Verdict
	GetMitigation() *pb.Mitigation
}

// submit starts or changes the mitigation.
func (o mitigationForm) submit(ctx context.Context, api *API, requestID string) (writeResponse, error) {
	req, err := o.previewRequest(requestID)
	if err != nil {
		return nil, err
	}
	if o.Old != nil {
		return api.Mitigations.Change(ctx, req.GetChange())
	}
	return api.Mitigations.Start(ctx, req.GetStart())
}

// withBitsAsDefault adds the unit bps to a rate that has only a multiplier, such as 1,5G, which the
// form for exceptions reads the same way. It returns any other text unchanged.
func withBitsAsDefault(rate string) string {
	if strings.TrimRight(rate, "kKMGT") == rate {
		return rate
	}
	if _, _, err := spelling.Rate(rate+"bps", spelling.Anything); err != nil {
		return rate
	}
	return rate + "bps"
}
