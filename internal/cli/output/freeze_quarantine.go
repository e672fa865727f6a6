package output

import (
	"fmt"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// warnFrozen prints a prominent warning that the cluster is frozen. It prints nothing if f is nil.
func (p *Printer) warnFrozen(f *pb.Freeze) {
	if f == nil {
		return
	}
	until := "until it is unfrozen"
	if f.GetUntil() != nil {
		until = "until " + p.formatTimeAndDistance(f.GetUntil())
	}
	why := ""
	if f.GetReason() != "" {
		why = ": " + f.GetReason()
	}
	p.printWrapped(red, "FROZEN by %s since %s, %s%s. Policies cannot start, escalate or reactivate mitigations; "+
		"active ones stay until they end.",
		f.GetBy(), p.formatTime(f.GetSince()), until, why)
}

// warnQuarantined prints a warning for each quarantined detector.
func (p *Printer) warnQuarantined(list []*pb.Quarantine) {
	for _, q := range list {
		p.printWrapped(yellow, "Quarantine: signals from %s are observed only, %s.", q.GetDetector(), p.describeQuarantine(q))
	}
}

// describeQuarantine returns a clause that states who quarantined a detector, for which period, and
// why.
func (p *Printer) describeQuarantine(q *pb.Quarantine) string {
	until := "until it is released"
	if q.GetUntil() != nil {
		until = "until " + p.formatTimeAndDistance(q.GetUntil())
	}
	who := "by " + q.GetBy()
	if q.GetAutomatic() {
		who = "automatically"
	}
	text := fmt.Sprintf("%s since %s, %s", who, p.formatTime(q.GetSince()), until)
	if q.GetReason() != "" {
		text += ": " + q.GetReason()
	}
	return text
}

// ClusterFrozen prints the result of freezing the cluster.
func (p *Printer) ClusterFrozen(r *pb.FreezeResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.warnFrozen(r.GetFreeze())
	p.printWriteInfo(r.GetWrite())
	return nil
}

// printWriteResult prints the server's sentence about a write, followed by the write's position in
// the raft log.
func (p *Printer) printWriteResult(r interface {
	GetText() string
	GetWrite() *pb.WriteInfo
},
) {
	p.printWrapped(normal, "%s.", capitaliseClause(r.GetText()))
	p.printWriteInfo(r.GetWrite())
}

// ClusterUnfrozen prints the result of ending a freeze.
func (p *Printer) ClusterUnfrozen(r *pb.UnfreezeResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}

// DetectorQuarantined prints the result of quarantining a detector.
func (p *Printer) DetectorQuarantined(r *pb.QuarantineDetectorResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}

// RulesReleased prints the result of releasing quarantined rules.
func (p *Printer) RulesReleased(r *pb.ReleaseRulesResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}

// DetectorReleased prints the result of releasing a detector from quarantine.
func (p *Printer) DetectorReleased(r *pb.ReleaseDetectorResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}

// Detectors prints the detectors that have active mitigations or are quarantined.
func (p *Printer) Detectors(r *pb.ListDetectorsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{head: []string{"DETECTOR", "MITIGATIONS", "LIMIT", "RULES", "STATE"}, emptyText: "No detector has active mitigations, and none is in quarantine."}
	var quarantines []*pb.Quarantine
	for _, d := range r.GetDetectors() {
		most, state := "-", cell{"active", green}
		if d.GetMost() > 0 {
			most = fmt.Sprint(d.GetMost())
		}
		if q := d.GetQuarantine(); q != nil {
			state = cell{"quarantine", yellow}
			quarantines = append(quarantines, q)
		}
		t.add(cell{d.GetName(), bold}, cell{text: fmt.Sprint(d.GetMitigations())}, cell{text: most}, cell{text: fmt.Sprint(d.GetRules())}, state)
	}
	p.printTable(t)
	p.warnQuarantined(quarantines)
	p.warnIfStale(r.GetRead())
	return nil
}

// printMitigationSettings prints a customer's mitigation mode, unless it is automatic. It also
// prints the manual-only vectors, capacity, ports, probe setting and self-service permissions.
func (p *Printer) printMitigationSettings(c *pb.Customer) {
	switch c.GetMitigation() {
	case "", "auto":
	case "manual":
		p.printStyledField("mitigation", cell{"manual: by operators only; signals are observed", yellow})
	default:
		p.printStyledField("mitigation", cell{c.GetMitigation() + ": no mitigations are allowed for this customer", yellow})
	}
	p.printListField("manual only", c.GetManualVectors(), 0)
	if capacity := c.GetCapacity(); capacity != "" {
		p.printListField("capacity", []string{capacity}, 0)
	}
	for _, port := range c.GetPorts() {
		p.printField("port", port.GetInterface()+" at "+port.GetSflow()+port.GetSnmp())
	}
	p.printField("probe", c.GetProbe())
	p.printListField("self-service", c.GetSelfService(), 0)
}
