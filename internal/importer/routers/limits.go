package routers

import (
	"fmt"
	"unicode/utf8"
)

// MaxSize is the maximum size of a file in bytes, after decompression.
const MaxSize = 64 << 20

// Further limits for one file. They bound the memory use and the work per line.
const (
	maxLines          = 3_000_000
	maxLineBytes      = 1 << 20 // bytes
	maxWordBytes      = 256     // longer words are truncated
	maxDepth          = 64      // nested blocks
	maxContextWords   = 256     // words of a statement's enclosing blocks
	maxStatementWords = 100_000 // words
	maxRouters        = 10_000
	maxObjects        = 300_000 // interfaces, addresses, BGP neighbours and static routes
	maxAddresses      = 1024    // addresses per interface
	maxFindings       = 1000
)

func limitError(limit int, what string) error {
	return fmt.Errorf("it has more than %d %s; save one configuration per file, and nothing else in it", limit, what)
}

func nestingError(number int) error {
	return fmt.Errorf("line %d: blocks are nested more than %d levels or %d words deep; if braces are missing, save the configuration again", number, maxDepth, maxContextWords)
}

// objectBudget counts the objects in a file against maxObjects. Once err is set, the remaining
// statements are skipped.
type objectBudget struct {
	objects int
	err     error
}

func (b *objectBudget) countObject() {
	b.objects++
	if b.objects == maxObjects+1 {
		b.err = limitError(maxObjects, "interfaces, addresses, BGP neighbours and static routes")
	}
}

// skipAfterLimit returns a handler that calls f only while no limit has been exceeded.
func (b *objectBudget) skipAfterLimit(f statementHandler) statementHandler {
	return func(number int, w []string) {
		if b.err == nil {
			f(number, w)
		}
	}
}

// truncateWord shortens s to at most maxWordBytes bytes, without splitting a UTF-8 character.
func truncateWord(s string) string {
	if len(s) <= maxWordBytes {
		return s
	}
	end := maxWordBytes
	for end > 1 && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end]
}
