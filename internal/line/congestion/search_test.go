package congestion

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

var (
	// These are the assessments of the line that the rows of the test observe.
	clearLine     = Assessment{State: Clear, Source: ByProbes, Lasting: true}
	busyLine      = Assessment{State: Clear, Source: ByProbes, Lasting: true, Probes: ProbeStats{Busy: true}}
	lossyLine     = Assessment{State: Unknown, Suspected: true, Lasting: true, Probes: ProbeStats{Lossy: true}}
	congestedLine = Assessment{State: Congested, Source: ByProbes, Suspected: true, Lasting: true}
	briefQueue    = Assessment{State: Congested, Source: ByProbes, Suspected: true, Probes: ProbeStats{Queue: true}}
	suddenLoss    = Assessment{State: Congested, Source: ByProbes, Suspected: true, Severe: true, HeavyLoss: true}
	outboundFull  = Assessment{State: Congested, Source: ByProbes, Suspected: true, Lasting: true, Usual: Well}
	displacedLine = Assessment{State: Congested, Source: ByUsualTraffic, Suspected: true, Lasting: true, Usual: Fallen}
	collapsedLine = Assessment{State: Congested, Source: ByUsualTraffic, Suspected: true, Severe: true, Lasting: true, Usual: Collapsed}
	chokedLine    = Assessment{State: Congested, Source: ByUsualTraffic, Suspected: true, Lasting: true, Starvation: Choked}
	congestedPort = Assessment{State: Congested, Source: ByCounters, Suspected: true, Lasting: true}
	clearPort     = Assessment{State: Clear, Source: ByCounters, Lasting: true}
	unharmedPort  = Assessment{State: Clear, Source: ByCounters, Lasting: true, Usual: Well}
)

// underLimit returns the observation of a line that normally carries 400 bit/s, and on which a
// fully used rate limit has kept the load at 900 bit/s for 20 seconds. The changes are applied to
// that observation.
func underLimit(line Assessment, changes ...func(*Observation)) *Observation {
	o := &Observation{
		Line: line, Load: 900, Offered: 1600, UsualLoad: 400, RemainingShare: 0.5,
		HasRules: true, HasLimit: true, LimitInUse: true, ActiveFor: 20, SettledFor: 12,
	}
	for _, change := range changes {
		change(o)
	}
	return o
}

// TestSearchNextReturnsStateForEachObservation checks the next state, the reason and the measured
// capacity that Search.Next returns, for each state and observation.
func TestSearchNextReturnsStateForEachObservation(t *testing.T) {
	// Each of the following functions changes the observation that underLimit returns.
	noRules := func(o *Observation) {
		*o = Observation{Line: o.Line, Load: o.Load, Offered: o.Load, UsualLoad: o.UsualLoad}
	}
	stated := func(bits float64) func(*Observation) { return func(o *Observation) { o.Stated = bits } }
	remembered := func(bits float64) func(*Observation) { return func(o *Observation) { o.Remembered = bits } }
	activeFor := func(seconds float64) func(*Observation) { return func(o *Observation) { o.ActiveFor = seconds } }
	usual := func(bits float64) func(*Observation) { return func(o *Observation) { o.UsualLoad = bits } }
	settledFor := func(seconds float64) func(*Observation) { return func(o *Observation) { o.SettledFor = seconds } }
	remaining := func(share float64) func(*Observation) { return func(o *Observation) { o.RemainingShare = share } }
	saturated := func(bits float64) func(*Observation) { return func(o *Observation) { o.Port.Saturated = bits } }
	speed := func(bits float64) func(*Observation) { return func(o *Observation) { o.Port.Speed = bits } }
	discards := func(share float64) func(*Observation) { return func(o *Observation) { o.Port.Discards = share } }
	crowd := func(o *Observation) { o.MayBeCrowd = true }
	unused := func(o *Observation) { o.LimitInUse = false }
	transfers := func(o *Observation) { o.MostlyTransfers = true }
	circuitFull := func(o *Observation) { o.SharedCircuitFull = true }

	// probed and counted return a search with the estimate bits, whose congestion was shown by
	// probes or by port counters.
	probed := func(state SearchState, bits float64) Search {
		return Search{State: state, Bits: bits, CongestedBy: ByProbes}
	}
	counted := func(state SearchState, bits float64) Search {
		return Search{State: state, Bits: bits, CongestedBy: ByCounters}
	}
	raised := Search{State: Raised, Bits: 1058, LastClear: 920, EverLowered: true, CongestedBy: ByProbes}
	raisedGuess := Search{State: Raised, Bits: 1058, LastClear: 920, CongestedBy: ByProbes}
	found := Search{State: Found, Bits: 800, Headroom: 120, Confirmed: true, CongestedBy: ByProbes}
	unconfirmed := Search{State: Found, Bits: 800, Headroom: 120, CongestedBy: ByProbes}
	inferred := Search{State: Lowered, Bits: 450, CongestedBy: ByUsualTraffic}

	// The name of a row begins with the state of the search before the observation. A first guess
	// of 600 is the geometric mean of the normal load, 400, and the current load, 900. One Step is
	// a factor of 1.15, so 1058 and 800 are one Step above and below 920.
	tests := []struct {
		name     string
		from     Search
		in       *Observation
		want     Search
		reason   Reason
		measured float64 // its source must be that of the observed line
	}{
		{"stated: a clear line", Search{}, underLimit(clearLine, noRules), Search{}, "", 0},
		{"stated: explained congestion", Search{}, underLimit(congestedLine, noRules, stated(1000)), probed(Stated, 0), "", 0},
		{"stated: unexplained congestion", Search{}, underLimit(congestedLine, noRules, stated(5000)), probed(Guessed, 600), "", 0},
		{"stated: the port discards 0.375", Search{}, underLimit(congestedPort, noRules, discards(0.375)), counted(Guessed, 562.5), "", 0},
		{"stated: a surge", Search{}, underLimit(Assessment{Surged: true}, noRules), Search{State: Guessed, Bits: 600}, "", 0},
		{"stated: transfers", Search{}, underLimit(congestedLine, noRules, transfers), probed(Guessed, 900/TransferMargin), "", 0},
		{"stated: a remembered capacity", Search{}, underLimit(congestedLine, noRules, remembered(700)), probed(Guessed, 700), "", 0},
		{"stated: a full shared circuit", Search{}, underLimit(congestedLine, noRules, circuitFull), Search{}, "", 0},
		{"stated: the limit fails", Search{}, underLimit(congestedLine, stated(1000)), probed(Lowered, 600), StillCongested, 0},
		{"stated: the router may be slow", Search{}, underLimit(displacedLine, stated(1000)), Search{CongestedBy: ByUsualTraffic}, "", 0},
		{"stated: too little new load", Search{}, underLimit(congestedLine, noRules, usual(700)), probed(Stated, 0), "", 0},
		{"stated: transfers without probes", Search{}, underLimit(displacedLine, noRules, transfers), Search{State: Guessed, Bits: 900 / Step, CongestedBy: ByUsualTraffic}, "", 0},
		{"stated: lost probes beside healthy traffic", Search{}, underLimit(outboundFull, stated(1000)), probed(Stated, 0), "", 0},
		{"stated: the limit works", probed(Stated, 0), underLimit(clearLine, stated(1000)), probed(Stated, 0), "", 0},
		{"stated: a saturated port comes first", Search{}, underLimit(congestedPort, noRules, saturated(750), remembered(700), speed(800)), counted(Guessed, 750), "", 0},
		{"stated: a remembered capacity comes before the speed", Search{}, underLimit(congestedPort, noRules, remembered(700), speed(800)), counted(Guessed, 700), "", 0},
		{"stated: a port's speed", Search{}, underLimit(congestedPort, noRules, speed(800)), counted(Guessed, 800), "", 0},
		{"stated: a speed above the load", Search{}, underLimit(congestedPort, noRules, speed(1000)), counted(Guessed, 600), "", 0},
		{"stated: a speed below the normal load", Search{}, underLimit(congestedPort, noRules, speed(300)), counted(Guessed, 600), "", 0},
		{
			"stated: a deep drop without probes",
			Search{},
			underLimit(collapsedLine, noRules, usual(100), remaining(0.3)),
			Search{State: Guessed, Bits: 202.5, CongestedBy: ByUsualTraffic},
			"", 0,
		},
		{
			"stated: a moderate drop without probes, at eight times the normal load",
			Search{},
			underLimit(displacedLine, noRules, usual(112.5), remaining(0.7)),
			Search{State: Guessed, Bits: 225, CongestedBy: ByUsualTraffic},
			"", 0,
		},
		{"stated: the router may be slow for 29 s", Search{}, underLimit(displacedLine, stated(1000), activeFor(29)), Search{CongestedBy: ByUsualTraffic}, "", 0},
		{
			"stated: a drop disproves it after 30 s",
			Search{},
			underLimit(displacedLine, stated(1000), activeFor(30)),
			Search{State: Lowered, Bits: 600, CongestedBy: ByUsualTraffic},
			StillCongested, 0,
		},
		{
			"stated: clear under a crowd", probed(Stated, 0), underLimit(clearLine, stated(1000), crowd),
			Search{State: Raised, Bits: 1150, LastClear: 1000, CongestedBy: ByProbes},
			HasRoom, 0,
		},

		{
			"stated: clear under a limit that may harm", probed(Stated, 0), underLimit(clearLine, stated(1000), func(o *Observation) { o.LimitMayHarm = true }),
			Search{State: Raised, Bits: 1150, LastClear: 1000, CongestedBy: ByProbes},
			HasRoom, 0,
		},
		{
			"raised: the stated capacity proves right", raised, underLimit(congestedLine, stated(920)),
			Search{State: Found, Bits: 920, Confirmed: true, CongestedBy: ByProbes},
			StillCongested, 0,
		},

		{"guessed: explained after all", probed(Guessed, 920), underLimit(clearLine, stated(1500)), probed(Stated, 0), GuessDropped, 0},
		{"guessed: congested", probed(Guessed, 920), underLimit(congestedLine), probed(Lowered, 600), StillCongested, 0},
		{"guessed: clear", probed(Guessed, 920), underLimit(clearLine), raisedGuess, HasRoom, 0},
		{"guessed: busy at the remembered capacity", probed(Guessed, 920), underLimit(busyLine, remembered(920)), found, NoHeadroom, 0},

		{"lowered: congested", probed(Lowered, 920), underLimit(congestedLine), probed(Lowered, 600), StillCongested, 0},
		{"lowered: a drop keeps the better source", probed(Lowered, 920), underLimit(displacedLine), probed(Lowered, 600), StillCongested, 0},
		{"lowered: no lower guess", probed(Lowered, 500), underLimit(congestedLine), probed(Lowered, 500), "", 0},
		{"lowered: little new load", probed(Lowered, 920), underLimit(congestedLine, usual(700)), probed(Lowered, math.Sqrt(700*920)), StillCongested, 0},
		{"lowered: hardly any room above the normal load", probed(Lowered, 920), underLimit(congestedLine, usual(850)), probed(Lowered, 920), "", 0},
		{"lowered: little new load beside healthy traffic", probed(Lowered, 920), underLimit(outboundFull, usual(700)), probed(Lowered, 920), "", 0},
		{"raised: congested with little new load", raised, underLimit(congestedLine, usual(850)), found, StillCongested, 0},
		{"lowered: a resumed estimate is not dropped", ResumeSearch(920), underLimit(clearLine, stated(1500)), Search{State: Lowered, Bits: 920}, "", 0},
		{"lowered: clear", probed(Lowered, 920), underLimit(clearLine), raised, HasRoom, 0},
		{"lowered: clear with an unused limit", probed(Lowered, 920), underLimit(clearLine, unused), probed(Lowered, 920), "", 0},
		{"lowered: the probes missed the congestion", inferred, underLimit(clearLine), inferred, "", 0},
		{"lowered: the counters missed the congestion", inferred, underLimit(clearPort), inferred, "", 0},
		{
			"lowered: clear counters beside healthy traffic", inferred, underLimit(unharmedPort),
			Search{State: Raised, Bits: 450 * Step, LastClear: 450, EverLowered: true, CongestedBy: ByUsualTraffic},
			HasRoom, 0,
		},
		{
			"lowered: clear counters that showed the congestion", counted(Lowered, 920), underLimit(clearPort),
			Search{State: Raised, Bits: 1058, LastClear: 920, EverLowered: true, CongestedBy: ByCounters},
			HasRoom, 0,
		},
		{"lowered: busy at the remembered capacity", probed(Lowered, 920), underLimit(busyLine, remembered(920)), found, NoHeadroom, 0},
		{"lowered: a collapse beside a crowd for 8 s", probed(Lowered, 920), underLimit(collapsedLine, crowd, settledFor(8)), probed(Lowered, 920), "", 0},
		{"lowered: a collapse beside a crowd for 9 s", probed(Lowered, 920), underLimit(collapsedLine, crowd, settledFor(9)), probed(Lowered, 900/TransferMargin), StillCongested, 0},
		{"lowered: a crowd chokes the usual traffic", probed(Lowered, 920), underLimit(chokedLine, crowd, remaining(0.1)), probed(Lowered, 900/TransferMargin), StillCongested, 0},
		{"lowered: a mere drop beside a crowd", probed(Lowered, 920), underLimit(displacedLine, crowd), probed(Lowered, 920), "", 0},

		{
			"raised: clear up to the stated capacity", raised, underLimit(clearLine, stated(1100)),
			Search{State: Raised, Bits: 1100, LastClear: 1058, EverLowered: true, CongestedBy: ByProbes},
			HasRoom, 0,
		},
		{
			"raised: a crowd may exceed the stated capacity", raised, underLimit(clearLine, stated(1100), crowd),
			Search{State: Raised, Bits: 1058 * Step, LastClear: 1058, EverLowered: true, CongestedBy: ByProbes},
			HasRoom, 0,
		},
		{"raised: a guess is explained after all", raisedGuess, underLimit(clearLine, stated(1500)), probed(Stated, 0), GuessDropped, 0},
		{"raised: congested", raised, underLimit(congestedLine), found, StillCongested, 0},
		{"raised: lost probes alone", raised, underLimit(lossyLine), unconfirmed, StillCongested, 0},
		{
			"raised: a crowd gets no headroom", raised, underLimit(congestedLine, crowd),
			Search{State: Found, Bits: 920, Confirmed: true, CongestedBy: ByProbes},
			StillCongested, 0,
		},
		{
			"raised: busy", raised, underLimit(busyLine),
			Search{State: Found, Bits: 920, Headroom: 138, Confirmed: true, CongestedBy: ByProbes},
			NoHeadroom, 0,
		},

		{"found: clear", found, underLimit(clearLine, activeFor(599)), found, "", 920},
		{"found: clear counters", found, underLimit(clearPort), found, "", 920},
		{"found: clear but unconfirmed", unconfirmed, underLimit(clearLine), unconfirmed, "", 0},
		{
			"found: clear for ten minutes", found, underLimit(clearLine, activeFor(600)),
			Search{State: Raised, Bits: 920, LastClear: 800, EverLowered: true, CongestedBy: ByProbes},
			HasRoom, 920,
		},
		{"found: congested", found, underLimit(congestedLine), probed(Lowered, 600), StillCongested, 0},
		{"found: a brief queue", found, underLimit(briefQueue), found, "", 0},
		{"found: sudden heavy loss", found, underLimit(suddenLoss), probed(Lowered, 600), StillCongested, 0},
		{"found: the rules have ended", found, underLimit(clearLine, noRules), Search{}, "", 0},
	}
	approximately := cmpopts.EquateApprox(1e-9, 0)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var wantMeasured Capacity
			if tt.measured > 0 {
				wantMeasured = Capacity{tt.measured, tt.in.Line.Source}
			}
			got, reason, measured := tt.from.Next(tt.in)
			if !cmp.Equal(got, tt.want, approximately) || reason != tt.reason || !cmp.Equal(measured, wantMeasured, approximately) {
				t.Errorf("%+v.Next(%+v)\n got %+v, %q, %v\nwant %+v, %q, %v", tt.from, *tt.in, got, reason, measured, tt.want, tt.reason, wantMeasured)
			}
		})
	}
}

// TestSearchFindsAnyCapacity checks that the search converges on a line whose normal load is up to
// 80 % of its capacity.
func TestSearchFindsAnyCapacity(t *testing.T) {
	const capacity = 1000.0
	for _, usual := range []float64{1, 50, 400, 700, 800} {
		for _, flood := range []float64{1100, 2000, 9000, 100_000} {
			// The first observation, of the unlimited flood, yields a guess. From then on a rate
			// limit holds the load at the estimate, and the line is congested if that exceeds the
			// capacity.
			s, _, _ := Search{}.Next(&Observation{Line: congestedLine, Load: flood, Offered: flood, UsualLoad: usual})
			for steps := 0; s.State != Found && steps < 14; steps++ {
				o := underLimit(clearLine)
				if s.Bits > capacity {
					o.Line = congestedLine
				}
				o.Load = s.Bits
				o.Offered = flood
				o.UsualLoad = usual
				s, _, _ = s.Next(o)
			}
			if carried := s.Bits + s.Headroom; s.State != Found || carried > capacity || carried*Step < capacity {
				t.Errorf("baseline %v, flood %v: Search = %+v, want Found within 14 steps and at most one Step below %v", usual, flood, s, capacity)
			}
		}
	}
}
