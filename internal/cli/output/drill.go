package output

// Scenario is one entry of `tidegate drill list`.
type Scenario struct {
	Name     string `json:"name"`
	Title    string `json:"title"`
	Lasts    string `json:"lasts"`
	Detector string `json:"detector"`
}

// Scenarios prints a table of the available drill scenarios.
func (p *Printer) Scenarios(list []Scenario) error {
	if done, err := p.PrintValueIfStructured(list); done {
		return err
	}
	t := &table{
		head: []string{"SCENARIO", "LASTS", "REPORTED BY", "DESCRIPTION"}, emptyText: "No scenarios.",
		truncatable: []string{"DESCRIPTION"},
	}
	for _, s := range list {
		t.add(cell{s.Name, bold}, cell{text: s.Lasts}, cell{text: s.Detector}, cell{text: s.Title})
	}
	p.printTable(t)
	return nil
}
