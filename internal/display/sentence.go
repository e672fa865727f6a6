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

// SplitAdvice separates advice from the command that may end it. The text keeps the colon that
// introduces the command.
func SplitAdvice(advice string) (text, command string) {
	text, arguments, found := strings.Cut(advice, ": tidegate ")
	if !found {
		return advice, ""
	}
	return text + ":", "tidegate " + arguments
}
