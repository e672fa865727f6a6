package display

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Capitalize returns s with its first letter in upper case.
func Capitalize(s string) string {
	first, n := utf8.DecodeRuneInString(s)
	if n == 0 {
		return s
	}
	return string(unicode.ToUpper(first)) + s[n:]
}

// Sentence capitalizes s, and appends a full stop unless s already ends like a sentence.
func Sentence(s string) string {
	s = Capitalize(strings.TrimSpace(s))
	if s == "" || strings.ContainsRune(".?!", rune(s[len(s)-1])) {
		return s
	}
	return s + "."
}

// Advice is a message that recommends a next step, such as a pb.Assessment or a pb.Diagnosis.
type Advice interface {
	GetAdvice() string
	GetCommand() string
}

// NextStep returns the text of the advice without its command, and that command, which may be "".
func NextStep(a Advice) (text, command string) {
	return strings.TrimSpace(strings.TrimSuffix(a.GetAdvice(), a.GetCommand())), a.GetCommand()
}
