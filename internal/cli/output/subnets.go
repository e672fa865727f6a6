package output

import "github.com/tidegate/tidegate/internal/importer/routers"

// Subnets prints the subnets that were found in router configurations, with their classification
// and whether they are protected.
func (p *Printer) Subnets(all []routers.Subnet) error {
	if all == nil {
		all = []routers.Subnet{}
	}
	if done, err := p.PrintValueIfStructured(all); done {
		return err
	}
	t := &table{
		head: []string{"SUBNET", "KIND", "CUSTOMER", "PROTECTED", "ROUTER", "INTERFACE", "VRF", "FAR END", "WHY", "DESCRIPTION"}, emptyText: "All subnets are protected.",
		optional: []string{"DESCRIPTION", "VRF", "FAR END"}, truncatable: []string{"DESCRIPTION", "WHY", "CUSTOMER", "ROUTER"},
	}
	for _, s := range all {
		protected := cell{"no", red}
		if s.Protected {
			protected = cell{"yes", green}
		}
		far := "-"
		if len(s.Far) > 0 {
			far = s.Far[0].String()
		}
		t.add(cell{text: s.Prefix.String()}, cell{text: string(s.Kind)}, cell{text: orDash(s.Customer)}, protected, cell{text: s.Router}, cell{text: orDash(s.Interface)},
			cell{text: orDash(s.VRF)}, cell{text: far}, cell{text: orDash(s.Why)}, cell{text: s.Description})
	}
	p.printTable(t)
	return nil
}
