package drill

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	labtruth "github.com/tidegate/tidegate/internal/lab/truth"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// statusDelay is how many seconds a follower's status may lag behind the leader's.
	statusDelay = int(incident.Step / time.Second)
	// statusLossWindow is the period over which a customer's loss is measured. It is long enough to
	// contain a meaningful number of requests.
	statusLossWindow = Offset(5 * time.Second)
	// A customer counts as offline if a legitimate traffic class loses more than offlineLoss
	// percent. It counts as healthy if every class loses less than wellLoss percent.
	offlineLoss, wellLoss = 40, 5
)

// watchStatus records each status change of the incident on a probed line until ctx is done. If a
// controller does not respond, it polls the next one.
func (p *scenarioRun) watchStatus(ctx context.Context) {
	if !p.scenario.probesLine() {
		return
	}
	last := ""
	for at := 0; sleep.For(ctx, time.Second) == nil; {
		ask, cancel := context.WithTimeout(ctx, time.Second)
		r, err := p.testbed.nodes[at%len(p.testbed.nodes)].Incidents.ListIncidents(ask, &pb.ListIncidentsRequest{Customer: p.scenario.Line.Customer})
		cancel()
		if err != nil {
			at++
		}
		if len(r.GetIncidents()) > 0 {
			// The list also contains the incidents of earlier scenarios.
			in := slices.MaxFunc(r.GetIncidents(), compareStatusRank)
			assessment := in.GetAssessment()
			if now := in.GetStatus() + assessment.GetAction(); now != last {
				last = now
				text := "shows the status " + incident.StatusText(in.GetStatus()) + ": " + assessment.GetSentence()
				p.recordEventNow(Event{Kind: Assessed, Who: "the cluster", Code: in.GetStatus(), Name: assessment.GetAction(), Text: text})
			}
		}
	}
}

func compareStatusRank(a, b *pb.Incident) int {
	return cmp.Compare(incident.StatusRank(a.GetStatus()), incident.StatusRank(b.GetStatus()))
}

// evaluateStatus checks, for each second of the run, that the incident status agrees with the loss
// of legitimate traffic.
func (j *evaluator) evaluateStatus() (got string, met bool) {
	var timeline labtruth.Timeline
	var status Event
	for at := statusLossWindow; at < j.Lasted; at += Offset(time.Second) {
		for _, e := range j.Events {
			if e.Kind == Assessed && e.At <= at {
				status = e
			}
		}
		loss := j.worstLoss(at-statusLossWindow, at)
		paged := status.Code == incident.NeedsYou
		timeline = append(timeline, labtruth.Moment{
			Offline: loss > offlineLoss, Well: loss < wellLoss, Probed: true,
			Paged: paged, Calm: labtruth.IndicatesNoProblem(status.Code), Checking: status.Code == incident.Checking, BlamesRule: paged && status.Name == "review_rule",
		})
	}
	faults := timeline.MisleadingStatuses(labtruth.Case{Delay: statusDelay})
	if timeline.OfflineWithoutPage() {
		faults = append(faults, "is offline without a page")
	}
	if !slices.ContainsFunc(j.Events, func(e Event) bool { return e.Kind == Assessed && e.Code != incident.Over }) {
		faults = append(faults, "never had an open incident")
	}
	if len(faults) > 0 {
		return "the customer " + strings.Join(faults, "; "), false
	}
	return "accurate throughout", true
}

// worstLoss returns the highest loss, in percent, of any legitimate traffic class (kind Wanted) in
// the interval [from, until).
func (j *evaluator) worstLoss(from, until Offset) (worst float64) {
	for _, s := range j.Traffic {
		first := min(int(from/Bucket), len(s.Sent))
		end := min(int(until/Bucket), len(s.Sent))
		if c := (ClassTotals{Sent: sum(s.Sent[first:end]), Arrived: sum(s.Arrived[first:end])}); s.Side == Wanted && c.Sent > 0 {
			worst = max(worst, c.Lost())
		}
	}
	return worst
}
