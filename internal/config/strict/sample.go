package strict

import (
	"bytes"
	"math/rand/v2"
	"slices"
)

// Sample returns about size octets of the files, and which share of their text that is: some of the short files, and the start of each
// part of the others. In the usual layouts a piece can be parsed by itself. Its last document may be incomplete.
func Sample(files []File, size int) (pieces []File, share float64) {
	var parts [][]byte
	total := 1 // avoids a division by zero
	for _, f := range files {
		for _, p := range f.Parts() {
			text := Decode(p.Data)
			parts = append(parts, text)
			total = total + len(text)
		}
	}
	const short = 64 << 10
	wanted, taken := min(1, float64(size)/float64(total)), 0
	pick := rand.New(rand.NewPCG(1, 1)) // the same files give the same sample
	for _, text := range parts {
		n := len(text)
		if n > short {
			n = int(wanted * float64(n))
		} else if pick.Float64() > wanted {
			continue
		}
		pieces = append(pieces, File{Data: head(text, n)})
		taken += n // with what head cuts off, so that a very long line cannot make the rest seem more
	}
	return pieces, float64(taken) / float64(total)
}

// head cuts a text to about n octets: YAML at the end of a line, and JSON after a closing bracket, with the open brackets closed.
func head(text []byte, n int) []byte {
	if len(text) <= n {
		return text
	}
	if !looksLikeJSON(text) {
		return text[:bytes.LastIndexByte(text[:n], '\n')+1]
	}
	var open []byte // the closing brackets, the innermost last
	quoted := false
	end, depth := 0, 0
	for i := 0; i < n; i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{':
			open = append(open, '}')
		case c == '[':
			open = append(open, ']')
		case (c == '}' || c == ']') && len(open) > 0:
			end, depth = i+1, len(open)-1
			open = open[:depth]
		}
	}
	slices.Reverse(open[:depth])
	return slices.Concat(text[:end], open[:depth])
}
