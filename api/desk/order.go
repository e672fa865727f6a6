package desk

import (
	"cmp"
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/userinput"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// keep is the choice of vector or action that leaves a changed mitigation as it is.
const keep = "keep"

// order is the form that starts a mitigation or changes one.
type order struct {
	Old                                         *pb.Mitigation // that is changed; nil: it is a start
	Target, Vector, Match, Life, Groups, Reason string
	Do, Rate, Upstream, Redirect, Copy, Mark    string // the action, and the argument of each kind
	Scrubber                                    string
}

// fields are the order's fields by their names in the form.
func (o *order) fields() map[string]*string {
	return map[string]*string{
		"target": &o.Target, "vector": &o.Vector, "match": &o.Match, "life": &o.Life, "groups": &o.Groups, "do": &o.Do,
		"rate": &o.Rate, "upstream": &o.Upstream, "redirect": &o.Redirect, "copy": &o.Copy, "mark": &o.Mark, "scrubber": &o.Scrubber,
	}
}

// Values are the fields that the preview depends on.
func (o order) Values() url.Values {
	out := url.Values{}
	for name, field := range o.fields() {
		out.Set(name, *field)
	}
	return out
}

// Path is the address of the form.
func (o order) Path() string {
	if o.Old != nil {
		return "/attacks/" + o.Old.GetId() + "/change"
	}
	return "/start"
}

// orderOf reads the form. With an id it is about that mitigation.
func orderOf(ctx context.Context, api *API, id string, get func(string) string) (order, error) {
	o := order{Reason: strings.TrimSpace(get("reason"))}
	for name, field := range o.fields() {
		*field = strings.TrimSpace(get(name))
	}
	if words := strings.Fields(o.Match); len(words) > 1 && words[0] == "vector" { // as on the command line
		o.Vector, o.Match = words[1], strings.Join(words[2:], " ")
	}
	if id == "" {
		o.Do = cmp.Or(o.Do, "rate")
		o.Rate = cmp.Or(o.Rate, "60Mbps")
		return o, nil
	}
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
	o.Old = got.GetMitigation()
	if get("do") == "" { // the form was not sent yet
		o.Do, o.Vector = keep, cmp.Or(o.Vector, keep)
	}
	o.Target = cmp.Or(o.Target, strings.Join(o.Old.GetTargets(), " "))
	o.Rate = cmp.Or(o.Rate, o.Old.GetAction().GetRate(), "60Mbps")
	return o, err
}

// splitList splits a list that somebody typed.
func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == ';' })
}

// Packets is the match as the API takes it.
func (o order) Packets() string {
	if o.Vector == "" || o.Vector == keep {
		return o.Match
	}
	return strings.TrimSpace("vector " + o.Vector + " " + o.Match)
}

// Taken says on a button which packets the order is about.
func (o order) Taken() string {
	if others := strings.Count(o.Match, ";"); others > 0 {
		return count(others+1) + " matches"
	}
	return cmp.Or(o.Packets(), "every packet")
}

// MatchDoubt is not empty if the matches read as the conditions of one rule.
func (o order) MatchDoubt() string { return userinput.MatchDoubt(o.Match) }

// RateDoubt says how an ambiguous rate limit is read.
func (o order) RateDoubt() string {
	if o.Do != "rate" {
		return ""
	}
	return userinput.RateDoubt(o.Rate, spelling.Anything)
}

// KeepsMatch reports whether a change leaves the match as it is.
func (o order) KeepsMatch() bool { return o.Old != nil && o.Vector == keep && o.Match == "" }

// Empty reports whether there is nothing to preview yet.
func (o order) Empty() bool {
	if o.Old == nil {
		return o.Target == ""
	}
	keepsActionAndLifetime := o.Do == keep && o.Life == ""
	return o.KeepsMatch() && keepsActionAndLifetime && slices.Equal(splitList(o.Target), o.Old.GetTargets())
}

// action is nil if the policy, or the mitigation that is changed, says what to do.
func (o order) action() (*pb.Action, error) {
	missing := func(argument, what string) error {
		if argument != "" {
			return nil
		}
		return status.Error(codes.InvalidArgument, "Action: name "+what)
	}
	switch o.Do {
	case "rate":
		return &pb.Action{Rate: o.Rate}, nil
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
		if o.Vector == keep {
			return nil, missing("", "a vector, whose policy says what to do")
		}
		return nil, missing(o.Vector, "a vector, whose policy says what to do")
	case keep:
		if o.Vector != "" && o.Vector != keep { // else the vector's policy would choose
			return o.Old.GetAction(), nil
		}
		return nil, nil
	default:
		return nil, status.Errorf(codes.InvalidArgument, "Action: %.40q is none of the choices", o.Do)
	}
}

// request is the order as the API takes it: a start or a change.
func (o order) request(requestID string) (*pb.PreviewRequest, error) {
	action, err := o.action()
	if err != nil {
		return nil, err
	}
	var lifetime *durationpb.Duration
	if o.Life != "" {
		life, err := spelling.Duration(o.Life)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, "Lifetime: "+err.Error())
		}
		if life <= 0 {
			return nil, status.Error(codes.InvalidArgument, "Lifetime: it must be longer than 0, such as 30m")
		}
		lifetime = durationpb.New(life)
	}
	targets := splitList(o.Target)
	why := cmp.Or(o.Reason, "preview")
	if o.Old == nil {
		return &pb.PreviewRequest{Start: &pb.StartRequest{
			RequestId: requestID, Reason: why, Targets: targets, Match: o.Packets(), Action: action, Lifetime: lifetime, Groups: splitList(o.Groups),
		}}, nil
	}
	change := &pb.ChangeRequest{RequestId: requestID, Reason: why, Id: o.Old.GetId(), Action: action, Lifetime: lifetime}
	if !slices.Equal(targets, o.Old.GetTargets()) {
		change.Targets = targets
	}
	if !o.KeepsMatch() {
		change.Match = wrapperspb.String(o.Packets())
	}
	return &pb.PreviewRequest{Change: change}, nil
}

func (o order) preview(ctx context.Context, api *API, withImpact bool) (*pb.PreviewResponse, error) {
	req, err := o.request("")
	if err != nil {
		return nil, err
	}
	req.WithImpact = withImpact
	return api.Mitigations.Preview(ctx, req)
}

func (o order) carryOut(ctx context.Context, api *API, requestID string) (*pb.Verdict, error) {
	req, err := o.request(requestID)
	if err != nil {
		return nil, err
	}
	if o.Old != nil {
		r, err := api.Mitigations.Change(ctx, req.GetChange())
		return r.GetVerdict(), err
	}
	r, err := api.Mitigations.Start(ctx, req.GetStart())
	return r.GetVerdict(), err
}
