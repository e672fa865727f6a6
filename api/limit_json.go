package api

// HeavyJSON reports whether the JSON in text is too expensive to decode. That is the case if it
// would need too much memory, by the same estimate as for gRPC messages, or if it is nested more
// deeply than any valid request. HeavyJSON does not check that text is valid JSON.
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
