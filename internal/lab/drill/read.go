package drill

import (
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Limits for the duration of a scenario. No new requests are sent in its last second, so that the
// responses can arrive. To run for longer than the maximum, repeat the scenario.
const (
	minScenarioDuration = 2 * time.Second
	maxScenarioDuration = 10 * time.Minute
)

// Lab lists the nodes and links of a topology, to which a scenario may refer.
type Lab struct {
	Nodes []string
	// Linked reports whether there is a link between two nodes.
	Linked func(a, b string) bool
}

// scenarioReader parses and validates one scenario file.
type scenarioReader struct {
	lab     Lab
	out     *Scenario
	names   map[string]bool // names of attacks, signals and calls
	classes []string        // legitimate traffic classes
	// attacks holds the names of the attacks that should be mitigated.
	attacks []string
}

// Read parses a scenario and validates it against the lab. The error is a *strict.Error that lists
// every problem with its line, key and remedy.
func Read(file string, text []byte, lab Lab) (*Scenario, error) {
	r := strict.NewReader(file)
	top, ok := r.ParseRootSection(text)
	if !ok {
		return nil, r.Err()
	}
	standard, err := standardTraffic()
	if err != nil {
		return nil, err
	}
	read := &scenarioReader{lab: lab, out: &Scenario{}, names: map[string]bool{}}
	for _, f := range standard {
		read.classes = append(read.classes, f.class())
	}
	read.readScenario(top, strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)), standard)
	top.RejectUnknownKeys()
	if r.Err() == nil { // Flows that are valid individually may together exceed a sender's limits.
		for node, spec := range senderSpecs(read.out, standard) {
			if err := spec.Check(); err != nil {
				top.AddProblem("timeline", "%s cannot send this traffic: %v", node, err)
			}
		}
	}
	return read.out, r.Err()
}

func (r *scenarioReader) readScenario(s *strict.Section, name string, standard []TrafficSource) {
	out := r.out
	out.Name = name
	if !regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)*$`).MatchString(name) {
		s.AddProblem("title", "the file name %q is not a valid scenario name; use lower-case letters, digits and hyphens", name)
	}
	out.Title = s.Text("title")
	if out.Title == "" {
		s.AddProblem("title", "is missing; describe the scenario in a few words")
	}
	out.Story = s.Text("story")
	out.Lasts = readDuration(s, "lasts", 0, minScenarioDuration, maxScenarioDuration)
	out.Detector = Detector(s.Text("detector"))
	if known := []string{string(Threshold), string(FastNetMon), string(Flows), string(NoDetector)}; !slices.Contains(known, string(out.Detector)) {
		s.AddProblem("detector", "%q is not a known detector; write one of %s", out.Detector, strings.Join(known, ", "))
	}
	out.Documents = readDocuments(s, "documents")
	if text := s.Text("transit"); text != "" {
		r.readTransit(s, strings.Fields(text))
	}
	if line, ok := s.Subsection("line"); ok {
		r.readLine(line)
		line.RejectUnknownKeys()
	}
	for _, w := range s.List("wanted") {
		if f, ok := r.readTrafficSource(w, out.Lasts); ok {
			out.Wanted = append(out.Wanted, f)
			r.classes = append(r.classes, f.class())
		}
		w.RejectUnknownKeys()
	}
	for _, t := range s.List("timeline") {
		if step, ok := r.readStep(t); ok {
			out.Steps = append(out.Steps, step)
		}
		t.RejectUnknownKeys()
	}
	surges := slices.ContainsFunc(out.Wanted, func(f TrafficSource) bool { return f.Trip != nil && f.Trip.Start > 0 })
	if len(out.Steps) == 0 && !surges {
		s.AddProblem("timeline", "the timeline is empty; write a list of attack, signal, fault, apply, call and request, each with at")
	}
	slices.SortStableFunc(out.Steps, func(a, b Step) int { return int(a.At - b.At) })
	if e, ok := s.Subsection("expect"); ok {
		r.readObjectives(e)
		e.RejectUnknownKeys()
	}
	if len(out.Objectives) == 0 {
		s.AddProblem("expect", "there are no objectives; write at least loss or effect")
	}
	if recovers := slices.ContainsFunc(out.Objectives, func(o Objective) bool { return o.Measure == Recover }); recovers != (s.Text("transit") != "") {
		s.AddProblem("expect", "recover and transit must be used together, because recover (not loss) evaluates a full circuit; write both, or neither")
	}
	r.addLinkObjectives(standard)
}

// addLinkObjectives requires zero loss for each class of link address traffic that has no explicit
// Loss objective. Protecting link addresses is the purpose of the product, so a scenario must not
// be able to omit this check by accident. On a shaped line, it requires only that linkCheckPercent
// of the packets arrive during the last linkCheckSpan.
func (r *scenarioReader) addLinkObjectives(standard []TrafficSource) {
	for _, f := range slices.Concat(standard, r.out.Wanted) {
		hasLossObjective := slices.ContainsFunc(r.out.Objectives, func(o Objective) bool { return o.Measure == Loss && o.Of == f.class() })
		switch {
		case f.Side != Link || hasLossObjective:
		case r.out.Line != nil && r.out.Line.Unfiltered:
			// The line stays saturated, so nothing can be required.
		case r.out.Line != nil:
			r.out.Objectives = append(r.out.Objectives, Objective{
				Measure: Arrives, Of: f.class(), Least: linkCheckPercent, Most: 100,
				From: Offset(max(r.out.Lasts-linkCheckSpan, 0)), Until: Offset(r.out.Lasts),
			})
		default:
			r.out.Objectives = append(r.out.Objectives, Objective{Measure: Loss, Of: f.class()})
		}
	}
}

// readTransit parses the two ends of the limited transit link. The link's capacity and BGP sessions
// come from the scenario's documents.
func (r *scenarioReader) readTransit(s *strict.Section, ends []string) {
	if len(ends) != 2 || !slices.Contains(edgeRouterNames(), ends[1]) || !r.lab.Linked(ends[0], ends[1]) {
		s.AddProblem("transit", "%q is not a link from a provider to an edge router; write upstream edge1", strings.Join(ends, " "))
		return
	}
	t := &Transit{Provider: ends[0], Edge: ends[1]}
	for _, d := range r.out.Documents {
		if u := d.GetUpstream(); len(u.GetDiverts()) > 0 {
			t.Centre = u
		} else if u != nil {
			t.Upstream = u
		}
		if d.GetRouter().GetProvider() {
			t.Filter = d.GetRouter()
		}
	}
	t.Router = r.upstreamRouter(t.Upstream)
	t.CentreRouter = r.upstreamRouter(t.Centre)
	if t.Centre != nil && (t.CentreRouter == nil || !r.lab.Linked(centreNode, t.Edge)) {
		s.AddProblem("transit", "an Upstream with diverts needs its own Router with carries: upstream, and the lab needs a link from the node %s to %s", centreNode, t.Edge)
	}
	var err error
	if t.Limit, err = flowspec.ParseRate(t.Upstream.GetCapacity()); err != nil || t.Router == nil {
		s.AddProblem("transit", "needs an Upstream with a capacity and a Router with carries: upstream among the documents")
		return
	}
	r.out.Transit = t
}

// upstreamRouter returns the scenario's Router document that carries the routes for u, or nil.
func (r *scenarioReader) upstreamRouter(u *pb.Upstream) *pb.Router {
	for _, d := range r.out.Documents {
		router := d.GetRouter()
		listed := slices.ContainsFunc(u.GetRouters(), func(x *pb.UpstreamRouter) bool { return x.GetRouter() == router.GetName() })
		if listed && router.GetCarries() == "upstream" {
			return router
		}
	}
	return nil
}

// readStep parses one entry of the timeline. It returns false unless the entry has exactly one kind
// of step.
func (r *scenarioReader) readStep(s *strict.Section) (Step, bool) {
	step := Step{At: readDuration(s, "at", -1, 0, r.out.Lasts)}
	found := 0
	readers := map[string]func(*strict.Section, *Step){
		"attack": r.readAttack, "signal": r.readSignal, "fault": r.readFault, "apply": r.readApply, "call": r.readCall, "request": r.readRequest,
	}
	for key, read := range readers {
		if sub, ok := s.Subsection(key); ok {
			read(sub, &step)
			sub.RejectUnknownKeys()
			found++
		}
	}
	if found != 1 {
		s.AddProblem("at", "this entry has %d steps; write exactly one of attack, signal, fault, apply, call, request", found)
	}
	return step, found == 1
}

// readUniqueName reads the key "name" and reports an error if it is missing or already used in the
// scenario.
func (r *scenarioReader) readUniqueName(s *strict.Section) string {
	name := s.Text("name")
	switch {
	case name == "":
		s.AddProblem("name", "is missing; the report needs a name for this step")
	case r.names[name] || slices.Contains(r.classes, name):
		s.AddProblem("name", "the name %q is already in use", name)
	}
	r.names[name] = true
	return name
}

// validateNodeName reports an error at key unless name is a node of the lab or one of the
// additionally allowed names.
func (r *scenarioReader) validateNodeName(s *strict.Section, key, name string, also ...string) {
	if known := slices.Concat(r.lab.Nodes, also); !slices.Contains(known, name) {
		s.AddProblem(key, "there is no node %q in the lab; the nodes are %s", name, strings.Join(known, ", "))
	}
}

func (r *scenarioReader) readFault(s *strict.Section, step *Step) {
	f := &FaultStep{Lasts: readDuration(s, "lasts", 0, 0, r.out.Lasts-step.At)}
	step.Fault = f
	found := 0
	for _, what := range []Fault{Kill, Pause, Cut, Partition, FillDisk} {
		text := s.Text(string(what))
		if text == "" {
			continue
		}
		found++
		f.What, f.Nodes = what, strings.Fields(strings.ReplaceAll(text, ",", " "))
		r.validateFaultNodes(s, f)
	}
	if found != 1 {
		s.AddProblem("lasts", "%d faults in one entry: write exactly one of kill, pause, cut, partition, fill_disk", found)
	}
}

// validateFaultNodes checks that the fault's nodes exist, and that the fault would harm neither the
// drill's measurements nor the host.
func (r *scenarioReader) validateFaultNodes(s *strict.Section, f *FaultStep) {
	key, want := string(f.What), 1
	known := []string{Leader, Follower}
	switch f.What {
	case Cut:
		want, known = 2, slices.Concat(r.lab.Nodes, known, []string{LAN})
	case Partition:
		want, known = 2, slices.Concat(r.lab.Nodes, known)
	case FillDisk: // Only controllers have their own disk. Other nodes share the host's disk.
		known = slices.Concat(controllerNames(), known, []string{AllControllers})
	default: // Nodes that send or count packets must keep running.
		known = slices.Concat(controllerNames(), known, []string{AllControllers}, edgeRouterNames(), []string{DetectorNode})
	}
	if len(f.Nodes) != want {
		s.AddProblem(key, "%d nodes are given, but %d are required", len(f.Nodes), want)
		return
	}
	for _, n := range f.Nodes {
		if !slices.Contains(known, n) {
			s.AddProblem(key, "%q is not allowed here; use one of %s", n, strings.Join(known, ", "))
			return
		}
	}
	if f.What == Kill && f.Nodes[0] == DetectorNode && f.Lasts > 0 {
		s.AddProblem("lasts", "a killed detector cannot be restarted; write pause instead of kill, or remove this key")
	}
	if want == 2 {
		r.validateFaultEndpoints(s, key, f)
	}
}

// validateFaultEndpoints checks the two ends of a Cut or Partition fault. If LAN is named first, it
// swaps them.
func (r *scenarioReader) validateFaultEndpoints(s *strict.Section, key string, f *FaultStep) {
	if f.Nodes[0] == LAN {
		slices.Reverse(f.Nodes)
	}
	a, b := f.Nodes[0], f.Nodes[1]
	isolatesVantage := a == vantageNode && (b == LAN || f.What == Partition)
	switch {
	case a == b:
		s.AddProblem(key, "%s is named twice", a)
	case isolatesVantage || b == vantageNode:
		s.AddProblem(key, "the drill itself connects to the cluster from %s; choose another node", vantageNode)
	case f.What == Cut && b != LAN && !r.areLinked(a, b):
		s.AddProblem(key, "there is no link between %s and %s; write %q for the management network", a, b, a+" "+LAN)
	}
}

// areLinked reports whether there is a link between two nodes. If a name is Leader or Follower, the
// link must exist for each controller that the name could refer to.
func (r *scenarioReader) areLinked(a, b string) bool {
	for i, n := range []string{a, b} {
		if n == Leader || n == Follower {
			other := []string{b, a}[i]
			return !slices.ContainsFunc(controllerNames(), func(c string) bool { return c != other && !r.areLinked(c, other) })
		}
	}
	return r.lab.Linked(a, b)
}

func (r *scenarioReader) readApply(s *strict.Section, step *Step) {
	step.Apply = &ApplyStep{Documents: readDocuments(s, "documents"), Why: s.Text("reason")}
	if len(step.Apply.Documents) == 0 {
		s.AddProblem("documents", "there are no documents; write them as for tidegate apply, after documents: |")
	}
	if step.Apply.Why == "" {
		s.AddProblem("reason", "is missing; every inventory change needs a reason")
	}
}

func (r *scenarioReader) readCall(s *strict.Section, step *Step) {
	c := &CallStep{Name: r.readUniqueName(s), Who: s.Text("who"), Says: s.Text("says"), Expect: Action(s.Text("expect")), On: s.Text("on"), Match: s.Text("match")}
	step.Call = c
	c.Upstream = s.Text("upstream")
	if c.Who == "" || c.Says == "" {
		s.AddProblem("says", "a call needs both keys: who (the caller) and says (the message)")
	}
	known := []string{string(Withdraw), string(Approve), string(Reject), string(StartMitigation), string(Nothing)}
	if !slices.Contains(known, string(c.Expect)) {
		s.AddProblem("expect", "%q is not a known operator action; write one of %s", c.Expect, strings.Join(known, ", "))
	}
	if _, err := parsePrefix(c.On); err != nil {
		s.AddProblem("on", "%v; this key selects the mitigation by its target", err)
	}
	c.Tried = readBool(s, "tried", false)
	if c.Tried && c.Expect != Nothing {
		s.AddProblem("tried", "applies only to calls that request a wrong action; write expect: nothing, or remove this key")
	}
	if c.Upstream != "" && c.Expect != StartMitigation && !c.Tried {
		s.AddProblem("upstream", "applies only to calls that start a mitigation; write expect: start or tried: true, or remove this key")
	}
	c.Within = readDuration(s, "within", 0, time.Millisecond, r.out.Lasts-step.At)
	r.out.Objectives = append(r.out.Objectives, Objective{Measure: Reaction, Of: c.Name, Want: string(c.Expect), Within: Offset(c.Within)})
}

func (r *scenarioReader) readRequest(s *strict.Section, step *Step) {
	step.Request = &RequestStep{Upstream: s.Text("upstream")}
	if t := r.out.Transit; t == nil || t.Upstream.GetName() != step.Request.Upstream || r.out.Detector != Flows {
		s.AddProblem("upstream", "a request is built from the samples of a limited circuit; write transit and detector: flows, and name that circuit's Upstream")
	}
}

// readDocuments parses the inventory documents that are embedded as text under key.
func readDocuments(s *strict.Section, key string) []*pb.Document {
	text := s.Text(key)
	if text == "" {
		return nil
	}
	docs, err := manifest.Parse("line", []byte(text))
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			s.AddProblem(key, "%s (line numbers are relative to the documents)", line)
		}
	}
	return manifest.Protos(docs)
}

// readDuration reads a duration between low and high. If the key is absent, it returns the default
// value given as missing. The key is required if that default is negative or if low is positive.
func readDuration(s *strict.Section, key string, missing, low, high time.Duration) time.Duration {
	text := s.Text(key)
	if text == "" && missing >= 0 && low <= 0 {
		return missing
	}
	d, err := spelling.Duration(text)
	if err != nil {
		s.AddProblem(key, "%v", err)
		return max(low, 0)
	}
	switch {
	case high < low:
		s.AddProblem(key, "%s is too long: the scenario has ended by then", d)
		return low
	case d < low || d > high:
		s.AddProblem(key, "%s is not between %s and %s", d, low, high)
	}
	return min(max(d, low), high)
}

// readBool reads a boolean. If the key is absent, it returns the default value given as missing.
func readBool(s *strict.Section, key string, missing bool) bool {
	s.DecodeKey(key, &missing)
	return missing
}

// readPercent reads a percentage from 0 to 100, such as 1% or 0.5%.
func readPercent(s *strict.Section, key string) float64 {
	text := s.Text(key)
	number, found := strings.CutSuffix(text, "%")
	v, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	outOfRange := v < 0 || v > 100
	if !found || err != nil || outOfRange {
		s.AddProblem(key, "%q is not a percentage; write one such as 0%% or 1.5%%", text)
		return 0
	}
	return v
}

// readCountRange reads a number such as 2 or a range such as 1-3. The boolean result is false if
// the key is absent.
func readCountRange(s *strict.Section, key string) (least, most float64, written bool) {
	text := s.Text(key)
	if text == "" {
		return 0, 0, false
	}
	low, high, isRange := strings.Cut(text, "-")
	if !isRange {
		high = low
	}
	l, err := strconv.ParseUint(low, 10, 16)
	h, err2 := strconv.ParseUint(high, 10, 16)
	if err != nil || err2 != nil || l > h {
		s.AddProblem(key, "%q is not a number or a range such as 1-3", text)
	}
	return float64(l), float64(h), true
}

// readStatusAndPageObjectives reads the objectives for the incident status and for pages. Both
// require a line with probes.
func (r *scenarioReader) readStatusAndPageObjectives(s *strict.Section, add func(Objective)) {
	if want := s.Text(string(Truthful)); want != "" {
		add(Objective{Measure: Truthful})
		if want != "truthful" || r.out.Line == nil || !r.out.Line.Probed {
			s.AddProblem(string(Truthful), "the only valid value is status: truthful, and it requires a line with probes: true")
		}
	}
	if alert := s.Text(string(Page)); alert != "" {
		add(Objective{Measure: Page, Want: alert})
		if r.out.Line == nil || !r.out.Line.Probed {
			s.AddProblem(string(Page), "pages are recorded only for a line with probes: true")
		}
	}
}

func (r *scenarioReader) readObjectives(s *strict.Section) {
	add := func(o Objective) { r.out.Objectives = append(r.out.Objectives, o) }
	for _, m := range []Measure{Detect, Decide, Announce, Install, Effect, Answer, Recover} {
		if d := readDuration(s, string(m), 0, 0, maxScenarioDuration); d > 0 {
			add(Objective{Measure: m, Within: Offset(d)})
			// A circuit can also recover through a request, which starts no mitigation.
			requested := m == Recover && slices.ContainsFunc(r.out.Steps, func(x Step) bool { return x.Request != nil })
			if len(r.attacks) == 0 && !requested {
				s.AddProblem(string(m), "this objective requires an attack that should be mitigated")
			}
		}
	}
	if losses, ok := s.Subsection("loss"); ok {
		for _, class := range losses.UnreadKeys() {
			if !slices.Contains(r.classes, class) {
				losses.AddProblem(class, "there is no such traffic class; the classes are %s", strings.Join(r.classes, ", "))
			}
			add(Objective{Measure: Loss, Of: class, Most: readPercent(losses, class)})
		}
		losses.RejectUnknownKeys()
	}
	if sub, ok := s.Subsection("shut"); ok {
		o := Objective{Measure: Blocked, From: Offset(readDuration(sub, "from", -1, 0, r.out.Lasts)), Until: Offset(readDuration(sub, "until", -1, 0, r.out.Lasts))}
		o.Of = sub.Text("attack")
		if o.Of != "" && !slices.Contains(r.attacks, o.Of) {
			sub.AddProblem("attack", "there is no attack %q that should be mitigated; use one of %s", o.Of, strings.Join(r.attacks, ", "))
		}
		if o.From >= o.Until {
			sub.AddProblem("until", "must be later than from")
		}
		add(o)
		sub.RejectUnknownKeys()
	}
	for _, a := range s.List(string(Arrives)) {
		o := Objective{
			Measure: Arrives, Of: a.Text("class"), Most: 100,
			From: Offset(readDuration(a, "from", -1, 0, r.out.Lasts)), Until: Offset(readDuration(a, "until", -1, 0, r.out.Lasts)),
		}
		bounds := 0
		for key, to := range map[string]*float64{"least": &o.Least, "most": &o.Most} {
			if a.Text(key) != "" {
				*to = readPercent(a, key)
				bounds++
			}
		}
		if !slices.Contains(r.classes, o.Of) {
			a.AddProblem("class", "there is no traffic class %q; the classes are %s", o.Of, strings.Join(r.classes, ", "))
		}
		if bounds != 1 || o.From >= o.Until {
			a.AddProblem("until", "write a time later than from, and exactly one bound on the share that arrives, such as least: 99%% or most: 0%%")
		}
		add(o)
		a.RejectUnknownKeys()
	}
	r.readStatusAndPageObjectives(s, add)
	r.readTransitObjectives(s, add)
	if _, most, ok := readCountRange(s, string(FalseTriggers)); ok {
		add(Objective{Measure: FalseTriggers, Most: most})
	}
	if _, most, ok := readCountRange(s, string(Discards)); ok {
		add(Objective{Measure: Discards, Most: most})
	}
	if least, most, ok := readCountRange(s, string(Started)); ok {
		add(Objective{Measure: Started, Least: least, Most: most})
	}
}
