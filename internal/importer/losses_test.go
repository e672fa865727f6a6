package importer

import (
	"strings"
	"testing"
)

// TestLossesNamesWhatADocumentWouldErase checks that missing fields and entries are losses, and
// that changed values and moved links are not.
func TestLossesNamesWhatADocumentWouldErase(t *testing.T) {
	const link = "links: [{prefix: 198.51.100.4/30}]"
	for _, tt := range []struct{ stored, next, other, want string }{
		{"capacity: 1Gbps", "capacity: 2Gbps", "", ""},
		{"mitigation: none", "name: A", "", "mitigation"},
		{"mail: {language: de, to: [a@a.example]}", "mail: {language: en}", "", "mail.to"},
		{"services: [{protocol: tcp}, {protocol: udp}]", "services: [{protocol: tcp}]", "", "services"},
		{"official: [192.0.2.0/24]", "official: [203.0.113.0/24]", "", "official prefix 192.0.2.0/24"},
		{"contacts: [a@a.example], tags: [gold]", "contacts: [b@a.example]", "", "contact a@a.example, tag gold"},
		{link, "name: A", "", "link 198.51.100.4/30"},
		{link, "name: A", link, ""},
		{"links: [{prefix: 198.51.100.4/30, state: moving}]", link, "", "link 198.51.100.4/30 state"},
	} {
		stored := parseDocuments(t, "{kind: Customer, id: a, "+tt.stored+"}")
		next := parseDocuments(t, "{kind: Customer, id: a, "+tt.next+"}\n---\n{kind: Customer, id: b, "+tt.other+"}")
		if got := strings.Join(Losses(stored, next)["a"], ", "); got != tt.want {
			t.Errorf("replacing {%s} with {%s}: losses = %q, want %q", tt.stored, tt.next, got, tt.want)
		}
	}
}
