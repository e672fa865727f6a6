package output

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// chartColumns is the maximum width of a chart, chosen so that the chart and its label fit into 80
// columns.
const chartColumns = 60

// Attack prints the details of one attack: its assessment, its traffic over time, how much traffic
// of each service is delivered, and its composition.
func (p *Printer) Attack(r *pb.GetAttackResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	s := r.GetSummary()
	a := s.GetAttack()
	p.printField("Customer", oneLine(cmp.Or(a.GetCustomerName(), a.GetCustomer())))
	status := attackStatusCell(a)
	if s.GetEnded() != nil {
		status = statusCell(incident.Over)
	}
	p.printAssessment(status, a.GetAssessment(), format.WithoutOptions(a.GetWhy()))
	p.printField("Attack", fmt.Sprintf("%s on %s", cmp.Or(a.GetVector(), "traffic"), summarizeTargets(a)))
	p.printField("Incident", a.GetIncident())
	p.printField("Link", a.GetLink())
	p.printField("Reported", p.formatTimeAndDistance(a.GetFirstReported()))
	if s.GetEnded() != nil {
		p.printField("Ended", p.formatTimeAndDistance(s.GetEnded()))
	} else {
		p.printField("Offered", format.KnownRate(a.GetInboundBitsPerSecond()))
	}
	p.printField("Peak", format.KnownRate(a.GetPeakBitsPerSecond()))
	if s.UsualBitsPerSecond != nil {
		p.printField("Usual", "~"+format.Rate(s.GetUsualBitsPerSecond()))
	}
	p.printField("Capacity", format.KnownRate(s.GetCapacityBitsPerSecond()))
	p.printField("Check", incident.DescribeContradiction(a.GetContradiction(), a.GetMeasuredCapacityBitsPerSecond()))
	p.printField("Detector", oneLine(strings.Join(a.GetDetectors(), ", ")))
	p.printField("Why", oneLine(a.GetExplanation()))
	p.printField("Confidence", format.Confidence(a.GetConfidence()))
	var actions []string
	for _, one := range s.GetActions() {
		actions = append(actions, fmt.Sprintf("%s %s %s", p.formatTime(one.GetAt()), one.GetMitigation(), one.GetWhat()))
	}
	p.printListField("Actions", actions, 0)
	p.printListField("Missing", s.GetMissing(), 0)
	p.warnHistoryGaps(r.GetMissing())
	if s.GetEnded() == nil {
		p.printPreparedRules([]*pb.Attack{a})
		p.printProviderRequest(a)
	}
	p.printAttackChart(s)
	p.printServiceDelivery(s.GetServices(), len(a.GetMitigations()) > 0)
	p.printComposition(s)
	for _, began := range r.GetEarlier() {
		p.Sentence("An earlier attack: --at %s", began.AsTime().Format(time.RFC3339))
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// printAttackChart prints the offered and the passed traffic as two rows of bars on the same scale.
// A third row marks the times of the actions.
func (p *Printer) printAttackChart(s *pb.AttackSummary) {
	points := s.GetTraffic().GetPoints()
	first := slices.IndexFunc(points, func(one *pb.TrafficPoint) bool { return one.Arrives != nil })
	top := 0.0
	for _, one := range points {
		top = max(top, one.GetArrives())
	}
	if top == 0 {
		return
	}
	step := s.GetTraffic().GetStep().AsDuration()
	start := s.GetTraffic().GetStart().AsTime().Add(time.Duration(first) * step)
	perColumn := (len(points) - first + chartColumns - 1) / chartColumns
	step *= time.Duration(perColumn)
	var offered, passed, marks []rune
	for column := range slices.Chunk(points[first:], perColumn) {
		highest := slices.MaxFunc(column, func(a, b *pb.TrafficPoint) int { return cmp.Compare(a.GetArrives(), b.GetArrives()) })
		offered = append(offered, rateBar(highest.Arrives, top))
		passed = append(passed, rateBar(highest.Through, top))
		marks = append(marks, '-')
	}
	for _, one := range s.GetActions() {
		if since := one.GetAt().AsTime().Sub(start); since >= 0 {
			marks[min(int(since/step), len(marks)-1)] = '^'
		}
	}
	p.Sentence("")
	p.printField("Offered", string(offered))
	p.printField("Passed", string(passed))
	p.printField("Actions", string(marks))
	p.printField(" ", fmt.Sprintf("%s per column; full height is %s; ? means unknown", FormatDuration(step), format.Rate(top)))
}

// rateBar returns the block character whose height represents rate relative to top, or '?' if rate
// is nil.
func rateBar(rate *float64, top float64) rune {
	if rate == nil {
		return '?'
	}
	bars := []rune("▁▂▃▄▅▆▇█")
	return bars[int(math.Round(min(*rate/top, 1)*float64(len(bars)-1)))]
}

// printServiceDelivery prints how much of each service's traffic is delivered. The column "GETS
// WITH RULES" appears only if the attack is mitigated. Otherwise readers would assume that the
// column refers to the prepared rules, which are not active.
func (p *Printer) printServiceDelivery(services []*pb.Delivery, mitigated bool) {
	if len(services) == 0 {
		return
	}
	t := &table{head: []string{"SERVICE", "USUAL", "GETS"}}
	if mitigated {
		t.head = []string{"SERVICE", "USUAL", "GETS WITH RULES", "WITHOUT"}
	}
	for _, s := range services {
		row := plainCells(s.GetService(), "~"+format.Rate(s.GetBitsPerSecond()),
			format.DeliveredShare(s.GetWithRules(), s.GetCongested()), format.DeliveredShare(s.GetWithoutRules(), s.GetWithoutRules() < 1))
		t.add(row[:len(t.head)]...)
	}
	p.Sentence("")
	p.printTable(t)
}

func (p *Printer) printComposition(s *pb.AttackSummary) {
	if len(s.GetComposition()) == 0 {
		return
	}
	p.printBreakdowns("DURING THE ATTACK", s.GetComposition())
	p.Sentence("Estimated from flow samples at %s. Percentages refer to all packets to the targets.", p.formatTime(s.GetSampled()))
}

// printBreakdowns prints the composition of the traffic beside that of the baseline. The argument
// period is the heading of the column with the measured values.
func (p *Printer) printBreakdowns(period string, all []*pb.Breakdown) {
	t := &table{head: []string{"BY", "VALUE", period, "USUAL"}, truncatable: []string{"BY"}}
	for _, b := range all {
		heading := format.Dimension(b.GetDimension())
		for _, part := range b.GetParts() {
			t.add(cell{heading, bold}, cell{text: part.GetValue()}, cell{text: format.TrafficPart(new(part.GetShare()), part.GetBitsPerSecond())},
				cell{text: format.TrafficPart(part.UsualShare, part.GetUsualBitsPerSecond())})
			heading = ""
		}
	}
	p.Sentence("")
	p.printTable(t)
}
