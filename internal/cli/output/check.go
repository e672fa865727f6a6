package output

// Finding is one result of `tidegate check`.
type Finding struct {
	Grade string `json:"grade"` // ok, caution or bad
	What  string `json:"what"`
	Text  string `json:"text"`
}

// Findings prints the results of `tidegate check`.
func (p *Printer) Findings(fs []Finding) error {
	if done, err := p.PrintValueIfStructured(fs); done {
		return err
	}
	t := &table{head: []string{"", "WHAT", "FOUND"}, emptyText: "Nothing was checked."}
	styles := map[string]cellStyle{"ok": green, "caution": yellow, "bad": red}
	room := p.width()
	for _, f := range fs {
		room = min(room, p.width()-len("caution")-max(len(f.What), len("WHAT"))-2*columnGap)
	}
	for _, f := range fs {
		for _, part := range wrap(f.Text, room) {
			// Wrap the text instead of truncating it, because it contains advice.
			t.add(cell{f.Grade, styles[f.Grade]}, cell{text: f.What}, cell{text: part})
			f = Finding{}
		}
	}
	p.printTable(t)
	return nil
}
