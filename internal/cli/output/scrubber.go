package output

import (
	"fmt"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Scrubbers prints a table of the scrubbers, followed by the reasons why some of them cannot be
// used.
func (p *Printer) Scrubbers(r *pb.ListScrubbersResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{
		head:      []string{"SCRUBBER", "STATE", "LOAD", "CAPACITY", "DIVERTED", "FALLEN BACK"},
		emptyText: "No scrubbers. Declare one with a Scrubber document: docs/guide/providers.md#divert-traffic-to-a-scrubber",
	}
	for _, s := range r.GetScrubbers() {
		state, load := cell{s.GetState(), red}, "unknown"
		switch s.GetState() {
		case "up":
			state = cell{"up", normal}
		case "disabled", "unknown":
			state = cell{s.GetState(), yellow}
		}
		if s.BitsPerSecond != nil {
			load = formatBitRate(s.GetBitsPerSecond())
			if s.GetUnmeasured() > 0 {
				load = fmt.Sprintf("%s + %d unknown", load, s.GetUnmeasured())
			}
		}
		t.add(cell{s.GetName(), bold}, state, cell{text: load}, cell{text: formatBitRate(s.GetCapacityBitsPerSecond())},
			cell{text: orDash(firstAndCount(s.GetDiverted()))}, cell{text: orDash(firstAndCount(s.GetFallenBack()))})
	}
	p.printTable(t)
	for _, s := range r.GetScrubbers() {
		if s.GetProblem() != "" && s.GetState() != "disabled" {
			p.Caution(s.GetProblem() + ".")
		}
	}
	p.warnIfStale(r.GetRead())
	return nil
}
