package desk

import (
	"context"
	"math"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxMarks is how many actions a curve can label.
const maxMarks = 5

// summaryPage is one attack, mitigated or not: why it is one, its traffic, what the services get, and what it consists of.
func summaryPage() *page {
	return &page{path: "/attack", file: "summary.tmpl", tab: "now", byQuery: true, show: showSummary}
}

type summaryView struct {
	*pb.AttackSummary
	Curve   plot.Curve
	Earlier []*timestamppb.Timestamp
	Steps   []step // while no mitigation acts on it
	query   url.Values
}

func showSummary(ctx context.Context, api *API, r *request) (any, error) {
	query := r.URL.Query()
	req := &pb.GetAttackRequest{Target: query.Get("target"), Mitigation: query.Get("mitigation")}
	if text := query.Get("at"); text != "" {
		t, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return nil, status.Error(codes.NotFound, "the time in the address is not valid")
		}
		req.At = timestamppb.New(t)
	}
	got, err := api.Traffic.GetAttack(ctx, req)
	if status.Code(err) == codes.InvalidArgument {
		return nil, status.Error(codes.NotFound, status.Convert(err).Message())
	}
	if err != nil {
		return nil, err
	}
	v := summaryView{AttackSummary: got.GetSummary(), Curve: summaryCurve(got.GetSummary()), Earlier: got.GetEarlier(), query: query}
	a := v.GetAttack()
	unanswered := a.GetMitigation() == "" && a.GetWhyCode() != string(reason.Excepted)
	undecided := unanswered || a.GetState() == pb.AttackState_ATTACK_STATE_AWAITING
	if undecided && v.GetEnded() == nil && a.GetCustomer() != "" {
		v.Steps = filter(nextSteps(api, a, nil), func(s step) bool { return !strings.HasPrefix(string(s.Href), "/customers/") })
	}
	return v, nil
}

// summaryCurve is the traffic of an attack from its first known point on, with the actions marked.
func summaryCurve(s *pb.AttackSummary) plot.Curve {
	c := plot.Of(s.GetTraffic())
	first := max(slices.IndexFunc(c.Arrives, func(v float64) bool { return !math.IsNaN(v) }), 0)
	c.Start = c.Start.Add(time.Duration(first) * c.Step)
	c.Arrives = stairs(c.Arrives[first:])
	c.Through = stairs(c.Through[first:])
	c.Step /= stairWidth
	c.Usual = s.GetUsualBitsPerSecond()
	c.Capacity = s.GetCapacityBitsPerSecond()
	c.Alt = "Traffic to the targets, at most " + format.Rate(c.Top())
	end := c.Start.Add(time.Duration(len(c.Arrives)-1) * c.Step)
	actions := s.GetActions()
	for _, a := range actions[max(len(actions)-maxMarks, 0):] {
		mark := plot.Mark{At: at(a.GetAt()), Text: a.GetMitigation() + " " + a.GetWhat()}
		if mark.At.After(end) && mark.At.Before(end.Add(stairWidth*c.Step)) { // the next point is not sampled yet
			mark.At = end
		}
		c.Marks = append(c.Marks, mark)
	}
	return c
}

// stairWidth is how many points draw one mean. With one, a line would slope from each mean to the next, and a flood look like a ramp.
const stairWidth = 10

func stairs(means []float64) []float64 {
	var out []float64
	for _, mean := range means {
		out = append(out, slices.Repeat([]float64{mean}, stairWidth)...)
	}
	return out
}

// summaryAt is the address of an attack's page; empty if it has no target.
func summaryAt(a *pb.Attack) string {
	if len(a.GetTargets()) == 0 {
		return ""
	}
	return "/attack?target=" + url.QueryEscape(a.GetTargets()[0])
}

// recordAt is the address of the page for this very attack, whatever follows on its targets.
func recordAt(a *pb.Attack) string {
	if len(a.GetTargets()) == 0 {
		return ""
	}
	return summaryAt(a) + "&at=" + url.QueryEscape(at(a.GetFirstReported()).Format(time.RFC3339))
}

// Badge is the state of the attack.
func (v summaryView) Badge() badge {
	switch a := v.GetAttack(); {
	case v.GetEnded() != nil:
		return badge{"no", "Over"}
	case actedOn(a):
		return figuresOf(a).State()
	case a.GetWhyCode() == string(reason.Excepted):
		return badge{"no", "Not an attack"}
	case a.GetDoubtful():
		return badge{"no", "Doubtful"}
	case a.GetObserveMode():
		return badge{"no", "Observe mode"}
	case a.GetHit():
		return badge{"hurt", "Not mitigated"}
	default:
		return badge{"no", "Not mitigated"}
	}
}

// EarlierAt is the address of the page for an earlier attack.
func (v summaryView) EarlierAt(began *timestamppb.Timestamp) string {
	query := url.Values{"at": {at(began).Format(time.RFC3339)}}
	for _, name := range []string{"target", "mitigation"} {
		if value := v.query.Get(name); value != "" {
			query.Set(name, value)
		}
	}
	return "/attack?" + query.Encode()
}

// Confidence is how sure the detector is.
func (v summaryView) Confidence() string { return format.Confidence(v.GetAttack().GetConfidence()) }

// Contradiction names the setting that measurements contradict; empty if there is none.
func (v summaryView) Contradiction() string {
	return incident.Contradicted(v.GetAttack().GetContradiction(), v.GetAttack().GetMeasuredCapacityBitsPerSecond())
}
