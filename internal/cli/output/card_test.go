package output

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// floodSummary returns a flood that harms its customer, and for which the detector has prepared a
// rate limit.
func floodSummary() *pb.AttackSummary {
	const id = "flows-203.0.113.10-1795402800-4f2a"
	traffic := &pb.GetTrafficResponse{Start: stamp(-2 * time.Minute), Step: durationpb.New(10 * time.Second)}
	for _, rate := range []float64{3e8, 3e8, 3e8, 1.2e9, 2.4e9, 2.5e9, 2.5e9, 2.3e9} {
		traffic.Points = append(traffic.Points, &pb.TrafficPoint{Arrives: &rate, Through: &rate})
	}
	return &pb.AttackSummary{
		Traffic: traffic, CapacityBitsPerSecond: 1e9, UsualBitsPerSecond: new(3e8),
		Attack: &pb.Attack{
			AttackId: id, Customer: "uni-a", CustomerName: "University A", Vector: "udp_flood", Targets: []string{"203.0.113.10/32"},
			Incident: "I20261123-030235-4f2a9c07", FirstReported: stamp(-90 * time.Second), InboundBitsPerSecond: 2e9, PeakBitsPerSecond: 2.2e9,
			Why: "the traffic may be legitimate", Explanation: "2.2Gbps of UDP comes from 900 sources. The customer had none before.", Doubtful: true,
			Proposal:      &pb.Proposal{Matches: []string{"proto udp dport 4500"}, LimitBitsPerSecond: 9e7, DeliveredWith: 0.93, DeliveredWithout: 0.4, LegitimateShare: 0.07},
			Prepared:      &pb.StartRequest{Action: &pb.Action{Rate: "45Mbps"}},
			StartCommands: []string{"tidegate mitigation start --target 203.0.113.10/32 --match 'proto udp dport 4500' --rate 45Mbps --reason 'prepared rule'"},
			Status:        incident.NeedsYou,
			Assessment: &pb.Assessment{
				Sentence: "The customer is harmed: its line is congested.", Evidence: "The line is congested (measured by probes); probe loss 55 %.",
				Action: "start_rule", Advice: "Start the prepared rule: tidegate attack show 203.0.113.10/32",
				Command: "tidegate attack show 203.0.113.10/32",
			},
		},
	}
}

// mitigatedSummary returns the flood of floodSummary after M17 has stopped it.
func mitigatedSummary() *pb.AttackSummary {
	s := floodSummary()
	a := s.GetAttack()
	a.Proposal = nil
	a.Prepared = nil
	a.StartCommands = nil
	a.Mitigation = "M17"
	a.Mitigations = []string{"M16", "M17"}
	a.PassedShare = new(0.02)
	a.Estimated = true
	a.Effect = &pb.Effect{AttackBitsPerSecond: new(2e9), Service: "udp/53 replies", ServiceLostShare: new(0.04)}
	a.Why = "M17 lets 2 % through"
	a.Status = incident.Protected
	a.Assessment = &pb.Assessment{Sentence: "The customer is online: M17 lets 2 % through.", Evidence: "The line is clear (measured by probes)."}
	s.Traffic.Points = append(s.Traffic.Points, &pb.TrafficPoint{Arrives: new(2.3e9)}, &pb.TrafficPoint{Arrives: new(2.3e9), Through: new(3.4e8)})
	return s
}

// observedSummary returns a flood in observe mode, whose verdict quotes the detector's report.
func observedSummary() *pb.AttackSummary {
	s := floodSummary()
	a := s.GetAttack()
	a.Vector = "ntp_amplification"
	a.Proposal = nil
	a.Prepared = &pb.StartRequest{Action: &pb.Action{Discard: true}}
	a.StartCommands = nil
	a.Signatures = []string{"proto udp sport 123 len 468"}
	a.SignatureEffect = &pb.SignatureEffect{AttackShare: 1, LegitimateShare: new(0.0)}
	a.Explanation = "NTP answers, 2Gbps from 722 sampled sources; usually none. Nobody asks for such traffic. It is new."
	a.Why = "observe mode: it would have been mitigated with 1 rule: policy default-signature: flows reports ntp_amplification " +
		"on 203.0.113.10 of customer uni-a (2Gbps, 502kpps, confidence 0.95) [" + a.GetExplanation() + "]"
	return s
}

// circuitIncident returns the incident of a transit circuit that six floods fill.
func circuitIncident() *pb.Incident {
	in := &pb.Incident{
		Id: "I20261123-030000-00c1c0de", Kind: pb.IncidentKind_INCIDENT_KIND_CIRCUIT, Upstream: "transit-a", Began: stamp(-4 * time.Minute),
		Status: incident.NeedsYou, PeakBitsPerSecond: 9.9e9, HarmedFor: durationpb.New(4 * time.Minute), Circuit: &pb.CongestedCircuit{Full: true},
		Assessment: &pb.Assessment{
			Evidence: "The circuit carries 9.9Gbps of 10Gbps.", Action: incident.CallProvider, Advice: incident.ProviderRequestAdvice("transit-a"),
			Command: "tidegate upstream request transit-a",
		},
	}
	for i := range 6 {
		in.Circuit.Floods = append(in.Circuit.Floods, &pb.CircuitFlood{BitsPerSecond: 1e9 * float64(6-i), Match: fmt.Sprintf("dst 203.0.%d.0/24 proto udp sport 123", i)})
		in.Timeline = append(in.Timeline, &pb.IncidentEvent{At: stamp(time.Duration(i-200) * time.Second), Text: fmt.Sprintf("Flood %d began", i)})
	}
	return in
}

func showAttack(r *pb.GetAttackResponse) func(*Printer) error {
	return func(p *Printer) error {
		p.Owner = func(string) *pb.Mitigation { return escalatedMitigation() }
		return p.Attack(r)
	}
}

func cardGoldenCases() map[string]func(p *Printer) error {
	return map[string]func(p *Printer) error{
		"attack-prepared":  showAttack(&pb.GetAttackResponse{Summary: floodSummary()}),
		"attack-observed":  showAttack(&pb.GetAttackResponse{Summary: observedSummary()}),
		"attack-mitigated": showAttack(&pb.GetAttackResponse{Summary: mitigatedSummary()}),
	}
}

// recordedIncidents returns the incidents in the histories that earlier builds have written for
// the compatibility tests.
func recordedIncidents(t *testing.T) []*pb.Incident {
	t.Helper()
	archives, err := filepath.Glob("../../../integration/upgrade/testdata/*/history.tgz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("found the histories %v and the error %v, want at least one history", archives, err)
	}
	var all []*pb.Incident
	for _, name := range archives {
		var list pb.ListIncidentsResponse
		if err := protojson.Unmarshal(readFromArchive(t, name, "n1/answers.json"), &list); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		all = append(all, list.GetIncidents()...)
	}
	return all
}

func readFromArchive(t *testing.T, archive, name string) []byte {
	t.Helper()
	file, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	for entries := tar.NewReader(unzipped); ; {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			t.Fatalf("%s does not contain %s", archive, name)
		}
		data, readErr := io.ReadAll(entries)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		if header.Name == name {
			return data
		}
	}
}

// allSummaries returns every attack of the golden lists and of the recorded incidents.
func allSummaries(t *testing.T) []*pb.AttackSummary {
	t.Helper()
	all := []*pb.AttackSummary{floodSummary(), observedSummary(), mitigatedSummary()}
	for _, in := range recordedIncidents(t) {
		all = append(all, in.GetAttacks()...)
	}
	lists, err := filepath.Glob("testdata/attacks*.json")
	if err != nil || len(lists) == 0 {
		t.Fatalf("found the lists %v and the error %v, want at least one list", lists, err)
	}
	for _, name := range lists {
		data, err := os.ReadFile(name)
		// The CLI prints enum values without their prefix, and in lower case.
		data = regexp.MustCompile(`"state": "\w+"`).ReplaceAllFunc(data, func(field []byte) []byte {
			return []byte(`"state": "ATTACK_STATE_` + strings.ToUpper(strings.TrimPrefix(string(field), `"state": "`)))
		})
		var list pb.ListAttacksResponse
		if err := errors.Join(err, protojson.Unmarshal(data, &list)); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, a := range list.GetAttacks() {
			all = append(all, &pb.AttackSummary{Attack: a})
		}
	}
	return all
}

// withLongTexts returns a response for a copy of s that is ongoing, and in which every text needs
// several lines and every warning applies.
func withLongTexts(s *pb.AttackSummary) *pb.GetAttackResponse {
	long := func(word string) string { return strings.Repeat(word+" ", 60) + "end" }
	s = proto.CloneOf(s)
	s.Ended = nil
	s.Missing = []string{long("samples")}
	s.Traffic = floodSummary().GetTraffic()
	s.Traffic.Points = slices.Repeat(s.GetTraffic().GetPoints(), 45)
	s.Attack.CustomerName = long("name")
	s.Attack.Why = long("why")
	s.Attack.Contradiction = "sampling_rate"
	s.Attack.Assessment = &pb.Assessment{
		Sentence: long("status"), Evidence: long("evidence"), Advice: long("advice") + ": tidegate attack show 203.0.113.10/32",
		Command: "tidegate attack show 203.0.113.10/32", Action: pb.NextStartRule, Target: "203.0.113.10/32",
	}
	return &pb.GetAttackResponse{Summary: s, Missing: []string{long("history")}, Read: &pb.ReadInfo{Node: "n3", Age: durationpb.New(time.Minute)}}
}

// allCards returns a call of "attack show" or "upstream show" for every fixture, by name.
func allCards(t *testing.T) map[string]func(*Printer) error {
	t.Helper()
	all := map[string]func(*Printer) error{}
	for i, s := range allSummaries(t) {
		all[fmt.Sprintf("attack %d", i)] = showAttack(&pb.GetAttackResponse{Summary: s})
		all[fmt.Sprintf("attack %d with long texts", i)] = showAttack(withLongTexts(s))
	}
	for i, in := range append(recordedIncidents(t), circuitIncident()) {
		all[fmt.Sprintf("incident %d", i)] = func(p *Printer) error { return p.Incident(&pb.GetIncidentResponse{Incident: in}) }
	}
	all["upstream"] = func(p *Printer) error {
		u := &pb.UpstreamStatus{Name: "transit-a", BitsPerSecond: new(9.9e9), CapacityBitsPerSecond: 1e10, Source: "flows", Reported: stamp(0), Incident: circuitIncident()}
		return p.Circuits(&pb.ListUpstreamsResponse{Upstreams: []*pb.UpstreamStatus{u}})
	}
	return all
}

// TestStatusSummariesFitIn15TerminalLines checks that every card takes at most 15 lines of a
// terminal. Only a command may be wider than the terminal, and then counts with all the lines that
// it takes.
func TestStatusSummariesFitIn15TerminalLines(t *testing.T) {
	for name, show := range allCards(t) {
		for _, width := range []int{80, 100, 120} {
			out := renderTable(t, Printer{Width: width}, show)
			height := 0
			for line := range strings.Lines(out) {
				length := utf8.RuneCountInString(line) - 1
				height += (length + width - 1) / width
				if length > width && !strings.HasPrefix(line, "tidegate ") {
					t.Errorf("%s: a line has %d columns, want at most %d: %s", name, length, width, line)
				}
			}
			if height > 15 {
				t.Errorf("%s: takes %d lines of %d columns, want at most 15:\n%s", name, height, width, out)
			}
		}
	}
}

// TestAttackShowSaysOnceWhyMitigationEffectIsUnknown checks that the card gives the reason for an
// unknown effect once, whether or not the attack's summary has it too.
func TestAttackShowSaysOnceWhyMitigationEffectIsUnknown(t *testing.T) {
	const why = "the flow store failed"
	for _, missing := range [][]string{nil, {why}} {
		s := mitigatedSummary()
		s.Missing = missing
		s.Attack.PassedShare = nil
		s.Attack.Effect = &pb.Effect{Unknown: why}
		if out := renderTable(t, Printer{}, showAttack(&pb.GetAttackResponse{Summary: s})); strings.Count(out, why) != 1 {
			t.Errorf("with Missing = %q: want %q exactly once in:\n%s", missing, why, out)
		}
	}
}

// TestMitigationFitsOneScreen checks that "mitigation show" takes at most 15 lines in each phase of a
// mitigation, and that further rules and routers add no lines.
func TestMitigationFitsOneScreen(t *testing.T) {
	large := &pb.GetResponse{Mitigation: startResponse("").GetMitigation(), Evidence: []*pb.RuleOnRouters{{}}}
	for i := range 40 {
		large.Mitigation.Rules = append(large.Mitigation.Rules, fmt.Sprintf("dst 203.0.113.%d/32 proto udp => discard", i))
		large.Evidence[0].Routers = append(large.Evidence[0].Routers, &pb.RouterEvidence{Router: fmt.Sprint("edge", i), State: pb.EvidenceState_EVIDENCE_STATE_INSTALLED})
	}
	all := []*pb.GetResponse{large}
	for _, m := range []*pb.Mitigation{withdrawnMitigation(), endingMitigation(), escalatedMitigation(), probingMitigation(), heldMitigation(), liftedMitigation()} {
		all = append(all, &pb.GetResponse{Mitigation: m})
	}
	for _, r := range all {
		out := renderTable(t, Printer{Width: 100}, func(p *Printer) error { return p.Mitigation(r) })
		if height := strings.Count(out, "\n"); height > maxCardLines {
			t.Errorf("Mitigation() printed %d lines, want at most %d:\n%s", height, maxCardLines, out)
		}
	}
}

// repeatedSentence returns a sentence of at least four words that occurs twice in out, or "".
func repeatedSentence(out string) string {
	// A label, or a gap between columns, ends the preceding text. Any other line break may be
	// within a sentence.
	out = regexp.MustCompile(`\n {13}`).ReplaceAllString(out, " ")
	out = regexp.MustCompile(`(?m)^.{0,11}  +`).ReplaceAllString(out, ". ")
	out = strings.Join(strings.Fields(out), " ") + " "
	seen := map[string]bool{}
	for sentence := range strings.SplitSeq(out, ". ") {
		// Remove the customer and target, with which lists introduce a sentence.
		sentence = strings.TrimSpace(regexp.MustCompile(`^.*/\d+( \+\d+)?: `).ReplaceAllString(sentence, ""))
		if seen[sentence] && len(strings.Fields(sentence)) >= 4 {
			return sentence
		}
		seen[sentence] = true
	}
	return ""
}

// TestOutputHasNoDuplicateSentences checks every golden case, every card and a list of all attacks,
// each with and without -o wide.
func TestOutputHasNoDuplicateSentences(t *testing.T) {
	// First check that repeatedSentence finds a duplicate, even across a line break.
	const twice = "a, 192.0.2.1/32: Nobody asks for\nsuch traffic.\nb, 192.0.2.2/32: Nobody asks for such traffic.\n"
	if got, want := repeatedSentence(twice), "Nobody asks for such traffic"; got != want {
		t.Fatalf("repeatedSentence(%q) = %q, want %q", twice, got, want)
	}
	all := allCards(t)
	maps.Copy(all, allGoldenCases())
	list := &pb.ListAttacksResponse{}
	listed := map[string]bool{} // The histories of several builds hold the same attack.
	for _, s := range allSummaries(t) {
		row := renderTable(t, Printer{}, func(p *Printer) error {
			return p.Attacks(&pb.ListAttacksResponse{Attacks: []*pb.Attack{s.GetAttack()}})
		})
		if !listed[row] {
			listed[row] = true
			list.Attacks = append(list.Attacks, s.GetAttack())
		}
	}
	all["list of all attacks"] = func(p *Printer) error { return p.Attacks(list) }
	for name, show := range all {
		for _, wide := range []bool{false, true} {
			out := renderTable(t, Printer{Wide: wide}, show)
			if sentence := repeatedSentence(out); sentence != "" {
				t.Errorf("%s, wide %t: %q appears twice, want it once:\n%s", name, wide, sentence, out)
			}
		}
	}
}

// TestAttackShowDoesNotSuggestItself checks that "attack show" replaces the advice to run itself
// with a command that is complete, however much else has to be shortened.
func TestAttackShowDoesNotSuggestItself(t *testing.T) {
	for i, s := range allSummaries(t) {
		// The advice of withLongTexts ends in "tidegate attack show 203.0.113.10/32". An attack
		// with a prepared rule must get the command that starts it, and any other the command that
		// suggests one.
		want := "tidegate mitigation suggest 203.0.113.10/32\n"
		if a := s.GetAttack(); a.GetPrepared() != nil {
			want = "tidegate mitigation start --prepared '" + a.GetAttackId() + "' --reason 'prepared rule'\n"
		}
		out := renderTable(t, Printer{Width: 80}, showAttack(withLongTexts(s)))
		if strings.Contains(out, "attack show") || !strings.HasSuffix(out, want) {
			t.Errorf("attack %d: got\n%s\nwant no \"attack show\", and the last line %q", i, out, want)
		}
	}
}

// TestAttackListGivesOneCommandPerCustomer checks that only a total and the commands follow the
// table, and that a customer behind a full circuit gets no command of its own.
func TestAttackListGivesOneCommandPerCustomer(t *testing.T) {
	r := &pb.ListAttacksResponse{Circuits: []*pb.Incident{circuitIncident()}}
	for i, customer := range []string{"uni-a", "uni-a", "uni-b", "behind-circuit", "protected"} {
		a := floodSummary().GetAttack()
		a.Customer = customer
		a.Targets = []string{fmt.Sprintf("192.0.2.%d/32", i)}
		r.Attacks = append(r.Attacks, a)
	}
	// Every attack starts out as needing an operator. The fourth is left to the provider of the
	// full circuit, and the fifth is protected, so neither gets a command.
	r.Attacks[3].Assessment.Action = incident.CallProvider
	r.Attacks[4].Status = incident.Protected
	out := renderTable(t, Printer{}, func(p *Printer) error { return p.Attacks(r) })
	// The table ends with the status of its last row, "protected".
	_, got, _ := strings.Cut(out, " protected\n")
	const want = `5 attacks: 4 need you, 1 protected.
uni-a: tidegate attack show 192.0.2.0/32
uni-b: tidegate attack show 192.0.2.2/32
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("text below the table (-want +got):\n%s\nin:\n%s", diff, out)
	}
}

// TestAdviceForOutrunAttackStartsNoRule checks that the command that shows the target's normal
// traffic is not replaced by the one that starts the prepared rule, and is not named after it has run.
func TestAdviceForOutrunAttackStartsNoRule(t *testing.T) {
	const target = "203.0.113.10/32"
	advice := incident.OutrunAdvice + target
	a := &pb.Attack{Prepared: &pb.StartRequest{}, Assessment: &pb.Assessment{Advice: advice, Command: incident.OutrunCommand + target, Target: target}}
	for wide, want := range map[bool]string{false: advice, true: "Start a rule for the traffic that the target does not need."} {
		text, command := (&Printer{Wide: wide}).adviceForShownAttack(a)
		if got := joinNonEmpty(" ", text, command); got != want {
			t.Errorf("wide %t: adviceForShownAttack() = %q, want %q", wide, got, want)
		}
	}
}
