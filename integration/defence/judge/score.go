package judge

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// The outcomes of a scenario. They compare the delivered legitimate traffic with that of a run
// without rules and a run with the reference rules.
const (
	Online  = "online"
	Partly  = "partly"
	Offline = "offline"
	Worse   = "WORSE"
)

// The verdicts. They rate the rules themselves rather than the traffic that is delivered.
const (
	Defended   = "defended"
	Harms      = "harms"
	Leaks      = "leaks"
	LeaksHarms = "leaks, harms"
	Missed     = "missed"
	LeftAlone  = "left alone"
	// Limited means that a legitimate flash crowd that overloads its line was limited to the free
	// capacity.
	Limited     = "limited"
	FalseAlarm  = "false alarm"
	LinkTouched = "LINK TOUCHED"
)

const (
	// steadySeconds is the length of the period, at the end of an attack, from which the verdict is
	// derived.
	steadySeconds = 60
	// defendedPercent is the percentage of the attack that must be stopped, and of each service
	// that must be kept, for the verdict Defended.
	defendedPercent = 95
	// reactionPercent is the percentage of the attack that must be stopped for the defence to count
	// as having reacted. The reaction time is measured up to that moment.
	reactionPercent = 90
	// harmMargin is the number of percentage points by which a service must fall below both its
	// undefended and its achievable share to count as harmed.
	harmMargin = 5
	// onlineShortfall is the tolerance for the outcome Online. The delivered share may fall short
	// of the achievable share by this fraction of the gap between the achievable and the undefended
	// share.
	onlineShortfall = 0.2
	// serviceMargin is the number of percentage points by which a single service of an online
	// customer may fall short of its achievable share.
	serviceMargin = 20
)

// Score is the result of one scenario. Its shares are percentages of packets or of bytes, whichever
// is lower.
type Score struct {
	Scenario   string       `json:"scenario"`
	Goal       traffic.Goal `json:"goal"`
	Outcome    string       `json:"outcome"`
	Verdict    string       `json:"verdict"`
	FalseAlarm bool         `json:"false_alarm"`
	// Discarded is true if a discard rule was announced during a legitimate event.
	Discarded bool `json:"discarded"`
	// Reported is true if the detector sent a signal, whether or not it led to a rule.
	Reported bool `json:"reported"`
	// WouldDefend is true if the attack was not defended, but the rules that the signals suggest
	// would have defended it.
	WouldDefend bool   `json:"would_defend"`
	Harmed      string `json:"harmed,omitempty"`
	Shares
	Services []Service `json:"services"`
	// Seconds is the time until 90 % of the attack was stopped, or -1 if that never happened.
	Seconds   int      `json:"seconds"`
	Stopped   float64  `json:"stopped"`
	WorstKept float64  `json:"worst_kept"`
	Worst     string   `json:"worst,omitempty"`
	Rules     int      `json:"rules"` // peak number of concurrent rules
	LastRules []string `json:"last_rules"`

	Changes int `json:"changes"` // seconds in which the rules changed
	// Announced counts the rule announcements, including repeated announcements of a rule that was
	// withdrawn.
	Announced   int `json:"announced"`
	RuleSeconds int `json:"rule_seconds"` // seconds with at least one rule
	// Gaps holds the start and length, in seconds, of each period in which delivery was more than
	// 20 percentage points below that with the reference rules.
	Gaps        [][2]int `json:"gaps"`
	Reports     int      `json:"reports"` // number of the detector's attack IDs
	Mitigations int      `json:"mitigations"`
	// Codes counts how often a verdict changed to each reason code.
	Codes map[string]int `json:"codes"`

	Operator *Operator `json:"operator,omitempty"`
}

// Shares holds the percentage of legitimate traffic that arrives from the event's start on: with
// the tested rules (Delivered), without rules (Undefended), and with the reference rules
// (Achievable).
type Shares struct {
	Delivered  float64 `json:"delivered_whole"`
	Undefended float64 `json:"undefended"`
	Achievable float64 `json:"achievable"`
}

// Service holds the delivered shares of one legitimate service.
type Service struct {
	Name string `json:"name"`
	Shares
}

// Reference returns a scenario's reference rules.
func Reference(scenario *traffic.Scenario) (table Table, err error) {
	for _, reference := range scenario.Reference {
		rule, err := Parse(reference)
		if err != nil {
			return nil, err
		}
		rule.Limit.Bytes /= float64(scenario.Options.Ingress.Routers())
		table = append(table, rule)
	}
	return table, nil
}

// Announce simulates a scenario with a fixed rule table, from the start of its event until the
// given second, and returns the meter. The argument delay is the number of seconds after the start
// at which the rules take effect.
func Announce(scenario *traffic.Scenario, table Table, delay, seconds int) *Meter {
	m := NewMeter(scenario)
	for second := scenario.Start; second < seconds; second++ {
		if second < scenario.Start+delay {
			m.Play(second, nil)
		} else {
			m.Play(second, table)
		}
	}
	return m
}

// Score evaluates the simulated seconds by comparing them with a run without rules and a run with
// the reference rules. The argument reaction is the number of seconds after the event's start at
// which the reference rules take effect.
func (m *Meter) Score(reaction int) (Score, error) {
	reference, err := Reference(m.scenario)
	if err != nil {
		return Score{}, err
	}
	end := m.scenario.Start + len(m.seconds)
	none := Announce(m.scenario, nil, 0, end)
	best := Announce(m.scenario, reference, reaction, end)
	shares := func(first, last int) Shares {
		return Shares{
			Delivered:  sumTallies(m.seconds, first, last).deliveredPercent(),
			Undefended: sumTallies(none.seconds, first, last).deliveredPercent(),
			Achievable: sumTallies(best.seconds, first, last).deliveredPercent(),
		}
	}
	score := Score{
		Scenario: m.scenario.Name, Goal: m.scenario.Goal, Rules: m.peakRules, Operator: m.evaluateOperatorView(none, reaction),
		Changes: m.changes, Announced: m.announced, RuleSeconds: m.ruleSeconds, Gaps: m.deliveryGaps(best),
	}
	score.Shares = shares(attackService+1, len(m.services)-1)
	for i, name := range m.services {
		if i != attackService && sumTallies(m.seconds, i, i).offered.Packets > 0 {
			score.Services = append(score.Services, Service{name, shares(i, i)})
		}
	}
	for _, rule := range m.rules {
		score.LastRules = append(score.LastRules, rule.Text)
	}
	m.setVerdict(&score)
	var limited []string
	if score.Verdict == FalseAlarm && m.isAcceptableFlashCrowdLimit(none) {
		score.Verdict = Limited
		score.FalseAlarm = false
		limited = m.surgingServices()
	}
	score.setOutcome(limited)
	return score, nil
}

// deliveredAt returns the percentage of all legitimate traffic that arrived in a second of the
// event.
func (m *Meter) deliveredAt(second int) float64 {
	return sumTallies(m.seconds[second:second+1], attackService+1, len(m.services)-1).deliveredPercent()
}

// deliveryGaps returns the start and length of each period in which m delivers more than
// serviceMargin percentage points less than the given meter of the reference rules.
func (m *Meter) deliveryGaps(best *Meter) (gaps [][2]int) {
	inGap := false
	for second := range m.seconds {
		short := m.deliveredAt(second) < best.deliveredAt(second)-serviceMargin
		if short && !inGap {
			gaps = append(gaps, [2]int{second, 0})
		}
		if short {
			gaps[len(gaps)-1][1]++
		}
		inGap = short
	}
	return gaps
}

// Separates reports whether the rules stop nearly all of the attack and keep nearly all of each
// service.
func (s *Score) Separates() bool {
	return s.Stopped >= defendedPercent && s.WorstKept >= defendedPercent
}

// setOutcome sets the fields Outcome and Harmed from the delivered shares. The argument lists the
// services that were rate-limited justifiably, which do not count as harmed.
func (s *Score) setOutcome(limited []string) {
	worstHarm := float64(harmMargin)
	servicesUp := true
	for _, service := range s.Services {
		if slices.Contains(limited, service.Name) {
			continue
		}
		harm := min(service.Undefended, service.Achievable) - service.Delivered
		if harm > worstHarm {
			worstHarm = harm
			s.Harmed = service.Name
		}
		servicesUp = servicesUp && service.Delivered >= service.Achievable-serviceMargin
	}
	margin := onlineShortfall * (s.Achievable - s.Undefended)
	switch {
	case s.Harmed != "":
		s.Outcome = Worse
	case s.Verdict == Limited, servicesUp && s.Delivered >= s.Achievable-margin-1:
		s.Outcome = Online
	case s.Delivered >= s.Undefended+margin:
		s.Outcome = Partly
	default:
		s.Outcome = Offline
	}
}

// attackSpan returns the seconds in which the first attack starts and the last one ends. If there
// is no attack, both are math.MaxInt32.
func (m *Meter) attackSpan() (start, end int) {
	start = math.MaxInt32
	for _, stream := range m.streams {
		if stream.Kind == traffic.Attack {
			start = min(start, stream.Start)
			end = max(end, stream.End)
		}
	}
	return start, max(start, end)
}

// setVerdict sets the score's verdict and related fields from the effect of the rules in the last
// steadySeconds of the attack.
func (m *Meter) setVerdict(score *Score) {
	start, end := m.attackSpan()
	steady := m.seconds[:min(end-m.scenario.Start, len(m.seconds))]
	steady = steady[max(0, len(steady)-steadySeconds):]
	score.WorstKept = 100
	for i, name := range m.services {
		t := sumTallies(steady, i, i)
		switch {
		case i == attackService:
			score.Stopped = t.percentOfOffered(t.stopped)
		case t.offered.Packets > 0 && t.percentOfOffered(t.kept) < score.WorstKept:
			score.WorstKept = t.percentOfOffered(t.kept)
			score.Worst = name
		}
	}
	score.Seconds = slices.IndexFunc(m.seconds, func(tallies []tally) bool {
		return tallies[attackService].percentOfOffered(tallies[attackService].stopped) >= reactionPercent
	})
	hadRules := m.peakRules > 0
	score.FalseAlarm = hadRules && m.firstRuleSecond < start
	score.Discarded = score.Goal == traffic.Leave && m.hadDiscard
	wantsNoRule := score.Goal == traffic.Leave || score.Goal == traffic.Link
	switch {
	case m.linkTouched:
		score.Verdict = LinkTouched
	case wantsNoRule && hadRules:
		score.Verdict = FalseAlarm
	case wantsNoRule:
		score.Verdict = LeftAlone
	case !hadRules:
		score.Verdict = Missed
	case score.Separates():
		score.Verdict = Defended
	case score.Stopped >= defendedPercent:
		score.Verdict = Harms
	case score.WorstKept >= defendedPercent:
		score.Verdict = Leaks
	default:
		score.Verdict = LeaksHarms
	}
}

// sumTallies adds up the tallies of the services whose indexes are in the inclusive range [first,
// last], over all given seconds.
func sumTallies(seconds [][]tally, first, last int) (total tally) {
	for _, tallies := range seconds {
		for _, t := range tallies[first : last+1] {
			total.offered.add(t.offered, 1)
			total.stopped.add(t.stopped, 1)
			total.kept.add(t.kept, 1)
			total.delivered.add(t.delivered, 1)
		}
	}
	return total
}

// percentOfOffered returns the given amount as a percentage of the offered traffic, rounded to one
// decimal. It uses packets or bytes, whichever gives less, and returns 0 if nothing was offered.
func (t tally) percentOfOffered(part Amount) float64 {
	if t.offered.Packets == 0 {
		return 0
	}
	return math.Round(1000*min(part.Packets/t.offered.Packets, part.Bytes/t.offered.Bytes)) / 10
}

func (t tally) deliveredPercent() float64 { return t.percentOfOffered(t.delivered) }
