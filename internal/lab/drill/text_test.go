package drill

import (
	"strings"
	"testing"
)

func TestParsePrefixRejectsHostBits(t *testing.T) {
	if p, err := parsePrefix("203.0.113.25/24"); err == nil || !strings.Contains(err.Error(), "host bits") {
		t.Errorf("parsePrefix(203.0.113.25/24) = %s, %v; want an error about host bits", p, err)
	}
}

func TestMarkdownCellEscapesMarkup(t *testing.T) {
	if got, want := markdownCell("on <mail>\n| *all*"), `on \<mail\> \| \*all\*`; got != want {
		t.Errorf("markdownCell() = %s, want %s", got, want)
	}
}
