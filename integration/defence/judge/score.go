package judge

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// The outcomes, which compare what is delivered with no defence and with the reference rules.
const (
	Online  = "online"
	Partly  = "partly"
	Offline = "offline"
	Worse   = "WORSE"
)

// Verdict rates the rules of a scenario. Its values appear in the JSON output and must not change.
type Verdict string

// The verdicts, which look at the rules alone.
const (
	Defended    Verdict = "defended"
	Harms       Verdict = "harms"
	Leaks       Verdict = "leaks"
	LeaksHarms  Verdict = "leaks, harms"
	Missed      Verdict = "missed"
	LeftAlone   Verdict = "left alone"
	Limited     Verdict = "limited" // a legitimate crowd that overfills its line gets the free capacity
	FalseAlarm  Verdict = "false alarm"
	LinkTouched Verdict = "LINK TOUCHED"
)

const (
	steadySeconds = 60 // at the end of an attack
	nearlyAll     = 95 // percent stopped, and kept of each service, that count as defended
	mostly        = 90 // percent stopped that end the reaction time
	// harmMargin is by how many points a service must fall below both comparisons to count as harmed.
	harmMargin = 5
	// fifth is the part of the way from undefended to achievable that may be missing for a customer to count as online.
	fifth = 0.2
	// serviceMargin is by how many points one service of such a customer may fall short of achievable.
	serviceMargin = 20
)

// Score is the result of one scenario. Shares are percent of packets or of bytes, whichever is worse.
type Score struct {
	Scenario    string       `json:"scenario"`
	Goal        traffic.Goal `json:"goal"`
	Outcome     string       `json:"outcome"`
	Verdict     Verdict      `json:"verdict"`
	FalseAlarm  bool         `json:"false_alarm"`
	Discarded   bool         `json:"discarded"`    // the false alarm is a discard during a legitimate event
	Reported    bool         `json:"reported"`     // by the detector, with or without a rule
	WouldDefend bool         `json:"would_defend"` // it is not defended, and the rules that the reports name would
	Harmed      string       `json:"harmed,omitempty"`
	Shares
	Services  []Service `json:"services"`
	Seconds   int       `json:"seconds"` // until 90 % is stopped; -1: never
	Stopped   float64   `json:"stopped"`
	WorstKept float64   `json:"worst_kept"`
	Worst     string    `json:"worst,omitempty"`
	Rules     int       `json:"rules"` // the most at one time
	LastRules []string  `json:"last_rules"`

	Changes     int            `json:"changes"`      // seconds in which the rules changed
	Announced   int            `json:"announced"`    // rules, counting each return
	RuleSeconds int            `json:"rule_seconds"` // with at least one rule
	Gaps        [][2]int       `json:"gaps"`         // start and length of the periods in which 20 points less arrive than with the reference rules
	Reports     int            `json:"reports"`      // attack IDs of the detector
	Mitigations int            `json:"mitigations"`
	Codes       map[string]int `json:"codes"` // how often a verdict changed to each reason code

	Operator *Operator `json:"operator,omitempty"`
}

// Shares is the legitimate traffic that arrives from the event's start on: with the rules, without, and with the reference rules.
type Shares struct {
	Delivered  float64 `json:"delivered_whole"`
	Undefended float64 `json:"undefended"`
	Achievable float64 `json:"achievable"`
}

// Service is the shares of one service.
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

// Announce plays a scenario up to a second, with rules that come some seconds after its start.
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

// Score judges the seconds that were played. The reference rules come reaction seconds late.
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
			Delivered:  sum(m.seconds, first, last).deliveredPercent(),
			Undefended: sum(none.seconds, first, last).deliveredPercent(),
			Achievable: sum(best.seconds, first, last).deliveredPercent(),
		}
	}
	score := Score{
		Scenario: m.scenario.Name, Goal: m.scenario.Goal, Rules: m.mostRules, Operator: m.operator(none, reaction),
		Changes: m.changes, Announced: m.announced, RuleSeconds: m.ruleSeconds, Gaps: m.gaps(best),
	}
	score.Shares = shares(attackService+1, len(m.services)-1)
	for i, name := range m.services {
		if i != attackService && sum(m.seconds, i, i).offered.Packets > 0 {
			score.Services = append(score.Services, Service{name, shares(i, i)})
		}
	}
	for _, rule := range m.rules {
		score.LastRules = append(score.LastRules, rule.Text)
	}
	m.setVerdict(&score)
	var limited []string
	if score.Verdict == FalseAlarm && m.limitsCrowdFairly(none) {
		score.Verdict = Limited
		score.FalseAlarm = false
		limited = m.surging()
	}
	score.setOutcome(limited)
	return score, nil
}

// deliveredAt returns the percentage of all legitimate traffic that arrived in a second of the event.
func (m *Meter) deliveredAt(second int) float64 {
	return sum(m.seconds[second:second+1], attackService+1, len(m.services)-1).deliveredPercent()
}

func (m *Meter) gaps(best *Meter) (gaps [][2]int) {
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

// Separates reports whether nearly all of the attack is stopped, and nearly all of each service kept.
func (s *Score) Separates() bool { return s.Stopped >= nearlyAll && s.WorstKept >= nearlyAll }

// setOutcome compares the shares. Services that are rightly limited do not count as harmed.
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
	margin := fifth * (s.Achievable - s.Undefended)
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

// attackSpan returns when the first attack begins and the last one ends. Without one, both are never.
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

func (m *Meter) setVerdict(score *Score) {
	start, end := m.attackSpan()
	steady := m.seconds[:min(end-m.scenario.Start, len(m.seconds))]
	steady = steady[max(0, len(steady)-steadySeconds):]
	score.WorstKept = 100
	for i, name := range m.services {
		t := sum(steady, i, i)
		switch {
		case i == attackService:
			score.Stopped = t.percent(t.stopped)
		case t.offered.Packets > 0 && t.percent(t.kept) < score.WorstKept:
			score.WorstKept = t.percent(t.kept)
			score.Worst = name
		}
	}
	score.Seconds = slices.IndexFunc(m.seconds, func(tallies []tally) bool {
		return tallies[attackService].percent(tallies[attackService].stopped) >= mostly
	})
	hadRules := m.mostRules > 0
	score.FalseAlarm = hadRules && m.firstRule < start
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
	case score.Stopped >= nearlyAll:
		score.Verdict = Harms
	case score.WorstKept >= nearlyAll:
		score.Verdict = Leaks
	default:
		score.Verdict = LeaksHarms
	}
}

// sum adds up the services from first to last.
func sum(seconds [][]tally, first, last int) (total tally) {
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

// percent is a part of what was offered, to one decimal; 0 if nothing was.
func (t tally) percent(part Amount) float64 {
	if t.offered.Packets == 0 {
		return 0
	}
	return math.Round(1000*min(part.Packets/t.offered.Packets, part.Bytes/t.offered.Bytes)) / 10
}

func (t tally) deliveredPercent() float64 { return t.percent(t.delivered) }
