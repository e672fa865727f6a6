package output

import (
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// AlertDeliveries prints which receivers accepted a test alert.
func (p *Printer) AlertDeliveries(r *pb.TestAlertResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	for _, d := range r.GetDeliveries() {
		if d.GetError() == "" {
			p.printField("accepted", d.GetKind()+" "+d.GetReceiver())
		} else {
			p.printField("FAILED", d.GetKind()+" "+d.GetReceiver()+": "+d.GetError())
		}
	}
	p.Sentence("Sent by %s. Check that the alert arrives; Alertmanager delays it by its group_wait.", r.GetNode())
	return nil
}
