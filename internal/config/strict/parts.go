package strict

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

// partSize is how many octets a part of a file has at least, but for the last one.
const partSize = 1 << 20

// Parts divides a file where documents begin, so that several can be read at a time. A short file is one part.
func (f File) Parts() []File {
	text := Decode(f.Data)
	directive := bytes.HasPrefix(text, []byte("%")) || bytes.Contains(text, []byte("\n%")) // it is about the document behind it
	splittableSize := len(text) > partSize && len(text) <= MaxSize
	if !splittableSize || directive || !utf8.Valid(text) {
		return []File{f}
	}
	var parts []File
	for line := f.line; len(text) > 0; {
		end := nextDocument(text)
		parts = append(parts, File{f.Name, text[:end], line})
		line += bytes.Count(text[:end], []byte("\n"))
		text = text[end:]
	}
	return parts
}

// nextDocument returns where the first document begins that has at least partSize octets before it, or the end of the text.
func nextDocument(text []byte) int {
	for i := partSize; i < len(text); {
		at := bytes.Index(text[i:], []byte("\n---"))
		if at < 0 {
			break
		}
		i += at + 1
		if behind := text[i+3:]; len(behind) == 0 || slices.Contains([]byte(" \t\r\n"), behind[0]) {
			return i
		}
	}
	return len(text)
}
