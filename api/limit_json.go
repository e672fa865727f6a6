package api

// HeavyJSON reports whether a text is JSON that would take too much memory once it is read, by the estimate that holds for
// gRPC messages, or that is nested deeper than anything that is meant. It does not say whether the text is JSON.
func HeavyJSON(text []byte) bool {
	sum := 0
	nesting := 0
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quoted:
			if c == '\\' {
				i++
			}
			quoted = c != '"'
		case c == '"':
			quoted = true
		case c == '{' || c == '[':
			sum += messageWeight
			nesting++
		case c == '}' || c == ']':
			nesting--
		case c == ',' || c == ':':
			sum += fieldWeight
		}
		if sum > maxWeight || nesting > maxNesting {
			return true
		}
	}
	return false
}
