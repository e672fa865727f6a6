package flowspec

import (
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// unknownConditionHint returns advice for an error message about a word that is not a condition
// keyword.
func unknownConditionHint(word string) string {
	known := words()
	if _, ok := spelling.Lookup(spelling.Protocols(), word); ok {
		return "write proto " + word
	}
	if near := closestCondition(word); near != "" {
		return "did you mean " + near + "?"
	}
	return "known are " + strings.Join(known[1:], " ")
}

// closestCondition returns the condition keyword that word most likely stands for. It returns "" if
// none is clearly closest, because a wrong suggestion is worse than none.
func closestCondition(word string) string {
	const longest = 20 // no spelled-out field name is longer
	word = strings.ToLower(word)
	if len(word) > longest {
		return ""
	}
	inWords := strings.NewReplacer("-", " ", "_", " ", "src", "source", "dst", "destination").Replace(word)
	known := words()
	for t := DestinationPrefix; t <= FlowLabel; t++ {
		if strings.EqualFold(t.String(), inWords) {
			return known[t]
		}
	}
	best := ""
	distance := 3
	several := false
	for _, k := range known[1:] {
		d := spelling.Distance(word, k)
		switch {
		case strings.HasPrefix(word, k) && strings.Trim(word, "abcdefghijklmnopqrstuvwxyz") == "":
			d = 0 // e.g. "length", "protocol", "ports"
		case len(k) < 5 && d > 1:
			continue
		}
		if d < distance {
			best = k
			distance = d
			several = false
		} else if d == distance {
			several = true
		}
	}
	if several {
		return ""
	}
	return best
}

// commaHint returns advice for a comma that follows the given components and precedes the text
// rest. It does not suggest | next to a negation or a comparison, because a list such as !=53|!=443
// is always true.
func commaHint(before []Component, rest string) string {
	const signs = "!<>"
	followsSign := len(before) > 0 && strings.ContainsAny(before[len(before)-1].String(), signs)
	precedesSign := strings.IndexAny(strings.TrimSpace(rest), signs) == 0
	if followsSign || precedesSign {
		return "use & if all parts must hold, such as dport !=53&!=443"
	}
	return "use | for a list, such as sport 53|123"
}
