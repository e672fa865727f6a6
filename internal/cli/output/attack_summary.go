package output

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// chartLegendWidth is the room that a chart leaves for the legend beside it.
const chartLegendWidth = 36

// Attack prints one attack on a card of at most maxCardLines. With -o wide, it adds the detector's
// explanation, how much traffic of each service is delivered, and the attack's composition.
func (p *Printer) Attack(r *pb.GetAttackResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	s := r.GetSummary()
	a := s.GetAttack()
	ongoing := s.GetEnded() == nil
	status := a.GetStatus()
	assessment := a.GetAssessment()
	period := "reported for " + p.formatAge(a.GetFirstReported())
	if !ongoing {
		if status != incident.Over && assessment != nil {
			assessment = &pb.Assessment{Sentence: "At its last report: " + assessment.GetSentence()}
		}
		status = incident.Over
		period = "ended " + p.formatAge(s.GetEnded()) + " ago"
	}
	c := &card{p: p}
	c.addAssessment(status, assessment, reasonUnlessRedundant(assessment, a.GetWhy(), a.GetLink()))
	c.add("Decision", incident.DescribeMark(a.GetMark())).essential = true
	victim := joinNonEmpty(" of ", summarizeTargets(a), cmp.Or(a.GetCustomerName(), a.GetCustomer()))
	c.add("Attack", fmt.Sprintf("%s on %s, %s", cmp.Or(a.GetVector(), "traffic"), victim, period))
	c.add("Rate", describeAttackRate(s))
	if ongoing && hasPreparedRule(a) {
		action, cost := describePreparedRule(a)
		c.add("Rule", "prepared, not started: "+joinNonEmpty(" for ", action, strings.Join(preparedMatches(a), "; ")))
		c.add("Effect", cost).essential = true
	} else {
		c.add("Rule", p.describeAttackRules(s))
		c.add("Effect", describeAttackEffect(a))
	}
	c.addChart(s, len(a.GetMitigations()) > 0 && !hasPreparedRule(a))
	contradiction := incident.DescribeContradiction(a.GetContradiction(), a.GetMeasuredCapacityBitsPerSecond())
	c.addCautions(r.GetRead(), slices.Concat([]string{contradiction, whyEffectIsUnknown(s)}, r.GetMissing(), s.GetMissing())...)
	c.addIncidentID(a.GetIncident())
	if ongoing {
		c.addNextAction(p.adviceForShownAttack(a))
	}
	c.print()
	if p.Wide {
		p.printAttackDetails(r)
	}
	return nil
}

// describeAttackRate compares the current and the peak rate of an attack with the customer's
// capacity.
func describeAttackRate(s *pb.AttackSummary) string {
	a := s.GetAttack()
	var current, peak string
	if rate := a.GetInboundBitsPerSecond(); rate > 0 && s.GetEnded() == nil {
		current = format.Rate(rate) + " now"
		if a.GetEffect().GetAttackBitsPerSecond() > 0 {
			current = "~" + current
		}
	}
	if rate := a.GetPeakBitsPerSecond(); rate > 0 {
		peak = "peak " + format.Rate(rate)
	}
	return cmp.Or(joinNonEmpty(", ", current, peak), "unknown") + "; capacity " + cmp.Or(format.RateIfKnown(s.GetCapacityBitsPerSecond()), "not stated")
}

// describeAttackRules names the mitigations of an attack. While the attack lasts, it adds the
// phase and the first rule of the current one.
func (p *Printer) describeAttackRules(s *pb.AttackSummary) string {
	a := s.GetAttack()
	current := a.GetMitigation()
	others := slices.DeleteFunc(slices.Clone(a.GetMitigations()), func(id string) bool { return id == current })
	if current != "" && s.GetEnded() == nil && p.Owner != nil {
		if m := p.Owner(current); m != nil {
			current = fmt.Sprintf("%s (%s): %s", current, m.GetPhase(), firstAndCount(ruleLines(m, true)))
		}
	}
	return cmp.Or(joinNonEmpty("; also ", current, strings.Join(others, ", ")), "none")
}

// describeAttackEffect says how much of a mitigated attack passes, and what its rules cost. It
// returns "" if the attack has no mitigation.
func describeAttackEffect(a *pb.Attack) string {
	if a.GetMitigation() == "" {
		return ""
	}
	e := cmp.Or(a.GetEffect(), &pb.Effect{})
	passed := "the share that passes is unknown"
	if share := passedShare(a); share != nil {
		passed = percentCell(share, a.GetEstimated()).text + " of the attack passes"
	}
	loss := "the loss of legitimate traffic is unknown"
	switch {
	case e.GetDoubtfulBitsPerSecond() > 0 && !e.GetHarms():
		loss = describePossibleCollateralLoss(e)
	case e.ServiceLostShare != nil:
		loss = fmt.Sprintf("the rules drop ~%s of legitimate %s", format.Percent(e.GetServiceLostShare()), cmp.Or(e.GetService(), "traffic"))
	}
	return passed + "; " + loss
}

// whyEffectIsUnknown returns the reason why the passed share of an ongoing, mitigated attack is
// unknown. It returns "" if the card gives that reason elsewhere.
func whyEffectIsUnknown(s *pb.AttackSummary) string {
	a := s.GetAttack()
	why := a.GetEffect().GetUnknown()
	isUnknown := s.GetEnded() == nil && a.GetMitigation() != "" && passedShare(a) == nil
	elsewhere := a.GetAssessment().GetEvidence() + strings.Join(s.GetMissing(), " ")
	if !isUnknown || strings.Contains(elsewhere, why) {
		return ""
	}
	return why
}

// adviceForShownAttack returns the next action for an ongoing attack. Pages and lists send the
// reader to "attack show", so here that advice gives way to the command that applies the remedy.
func (p *Printer) adviceForShownAttack(a *pb.Attack) (text, command string) {
	assessment := a.GetAssessment()
	text, command = display.NextStep(assessment)
	startsRule := assessment.GetAction() == pb.NextStartRule
	switch {
	case a.GetPrepared() != nil && (text == "" || startsRule):
		return cmp.Or(text, "If this is an attack, start the prepared rule:"), incident.PreparedCommand(a.GetAttackId())
	case startsRule:
		return "Derive a rule or an access list:", "tidegate mitigation suggest " + assessment.GetTarget()
	case p.Wide && command == incident.OutrunCommand+assessment.GetTarget():
		return incident.OutrunRemedy, "" // The command would print this output again.
	default:
		return text, command
	}
}

// printAttackDetails prints what -o wide adds to the card of an attack.
func (p *Printer) printAttackDetails(r *pb.GetAttackResponse) {
	s := r.GetSummary()
	a := s.GetAttack()
	p.Sentence("")
	p.printField("Link", a.GetLink())
	p.printField("Reported", p.formatTime(a.GetFirstReported()))
	p.printField("Ended", p.formatTime(s.GetEnded()))
	if s.UsualBitsPerSecond != nil {
		p.printField("Usual", "~"+format.Rate(s.GetUsualBitsPerSecond()))
	}
	p.printField("Detector", oneLine(strings.Join(a.GetDetectors(), ", ")))
	explanation := slices.DeleteFunc(splitSentences(a.GetExplanation()), func(sentence string) bool {
		return strings.Contains(a.GetAssessment().GetSentence()+a.GetWhy(), strings.TrimSuffix(sentence, "."))
	})
	p.printField("Why", strings.Join(explanation, " "))
	p.printField("Confidence", display.Confidence(a.GetConfidence()))
	var actions []string
	for _, one := range s.GetActions() {
		actions = append(actions, fmt.Sprintf("%s %s %s", p.formatTime(one.GetAt()), one.GetMitigation(), one.GetWhat()))
	}
	p.printListField("Actions", actions, 0)
	if s.GetEnded() == nil {
		p.printLabelledLines("Prepared", normal, a.GetStartCommands())
		p.printProviderRequest(a)
	}
	p.printServiceDelivery(s.GetServices(), len(a.GetMitigations()) > 0)
	p.printComposition(s)
	for _, began := range r.GetEarlier() {
		p.Sentence("An earlier attack: --at %s", began.AsTime().Format(time.RFC3339))
	}
}

// addChart appends the offered traffic as a row of bars and, if mitigated is true, the passed
// traffic on the same scale. With -o wide, a third row marks the times of the actions.
func (c *card) addChart(s *pb.AttackSummary, mitigated bool) {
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
	columns := c.p.width() - labelWidth - chartLegendWidth
	perColumn := (len(points) - first + columns - 1) / columns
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
	legend := fmt.Sprintf(" %s/bar, top %s", FormatDuration(step), format.Rate(top))
	if slices.Contains(offered, '?') || (mitigated && slices.Contains(passed, '?')) {
		legend += ", ? unknown"
	}
	c.add("Chart", string(offered)+legend)
	if mitigated {
		c.add("Passed", string(passed))
	}
	if mitigated && c.p.Wide {
		c.add("Changes", string(marks))
	}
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
	t := &table{head: []string{"SERVICE", "USUAL", "DELIVERED"}}
	if mitigated {
		t.head = []string{"SERVICE", "USUAL", "DELIVERED WITH RULES", "WITHOUT"}
	}
	for _, s := range services {
		row := plainCells(s.GetService(), "~"+format.Rate(s.GetBitsPerSecond()),
			display.DeliveredShare(s.GetWithRules(), s.GetCongested()), display.DeliveredShare(s.GetWithoutRules(), s.GetWithoutRules() < 1))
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
		heading := display.BreakdownHeading(b.GetDimension())
		for _, part := range b.GetParts() {
			t.add(cell{heading, bold}, cell{text: part.GetValue()}, cell{text: display.ShareAndRate(new(part.GetShare()), part.GetBitsPerSecond())},
				cell{text: display.ShareAndRate(part.UsualShare, part.GetUsualBitsPerSecond())})
			heading = ""
		}
	}
	p.Sentence("")
	p.printTable(t)
}
