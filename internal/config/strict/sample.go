package strict

import (
	"bytes"
	"math/rand/v2"
	"slices"
)

// Sample returns excerpts of the files that total about the given size in octets, and the fraction
// of the files' text that they represent. It picks whole short files at random, and takes the start
// of each part of a longer file. With common layouts, each excerpt can be parsed on its own, but
// its last document may be incomplete.
func Sample(files []File, size int) (pieces []File, share float64) {
	var parts [][]byte
	total := 1 // avoids a division by zero
	for _, f := range files {
		for _, p := range f.Parts() {
			text := DecodeUnicode(p.Data)
			parts = append(parts, text)
			total += len(text)
		}
	}
	const short = 64 << 10
	targetShare, taken := min(1, float64(size)/float64(total)), 0
	pick := rand.New(rand.NewPCG(1, 1)) // the same files give the same sample
	for _, text := range parts {
		n := len(text)
		if n > short {
			n = int(targetShare * float64(n))
		} else if pick.Float64() > targetShare {
			continue
		}
		pieces = append(pieces, File{Data: truncateText(text, n)})
		// Include the text that truncateText removes, so that a very long line does not inflate the
		// estimate.
		taken += n
	}
	return pieces, float64(taken) / float64(total)
}

// truncateText shortens text to about n octets so that it remains parsable. It cuts YAML at the end
// of a line. It cuts JSON after a closing bracket, and closes the brackets that are still open.
func truncateText(text []byte, n int) []byte {
	if len(text) <= n {
		return text
	}
	if !looksLikeJSON(text) {
		return text[:bytes.LastIndexByte(text[:n], '\n')+1]
	}
	var open []byte // stack of expected closing brackets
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
