package routers

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// configLine is a line of a configuration file, without indentation and terminal control sequences.
type configLine struct {
	text   string
	indent int
	number int
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// pagerPattern matches a pager's prompt that remains because a program stripped the control
	// characters that would have erased it.
	pagerPattern = spelling.Pattern(`^\s*(-+ ?\(?[Mm]ore[^-]*-+|Press (any key to continue|Q to quit)[^.]*\.?)`)
	// datePattern matches the timestamp that IOS XR, and optionally Junos, prints before a
	// command's output.
	datePattern = spelling.Pattern(`^((Mon|Tue|Wed|Thu|Fri|Sat|Sun) )?[A-Z][a-z]{2} +[0-9]+ `)
	// promptPattern matches a CLI prompt followed by a command that prints a configuration, and
	// captures the host name.
	promptPattern = spelling.Pattern(`^(?:\{[^}]*\} *)?(?:\*?[A-D]:|RP/[^:]*:)?(?:[\w.-]+@)?([A-Za-z0-9][\w.-]*)(?::\S*)?(?:\([^)]*\))?[#>$%] *(?:do +)?(?:sh|show|admin|display|info|more|cat|vtysh|sudo|write)\b`)
)

// frrHeader is the beginning of an FRR configuration file. The same router's
// /etc/network/interfaces may precede it.
const frrHeader = "frr version "

// configHeaders returns the line prefixes that mark the beginning of a configuration.
func configHeaders() []string {
	return []string{
		"!! IOS XR Configuration", "!RANCID-CONTENT-TYPE", "#RANCID-CONTENT-TYPE", "! Command: show run", "# TiMOS-", "Building configuration", "## Last c",
		frrHeader, "Current configuration", "set version ",
	}
}

// normalizePastedRune is a mapping for strings.Map that undoes what web pages and word processors do to
// pasted text. It turns every kind of space into a plain one, and drops invisible characters.
func normalizePastedRune(c rune) rune {
	switch {
	case c <= unicode.MaxASCII:
		return c
	case unicode.Is(unicode.Zs, c):
		return ' '
	case unicode.Is(unicode.Cf, c):
		return -1
	}
	return c
}

// renderTerminalLine returns s as a terminal would display it, without pager prompts. Pagers erase
// their prompts with backspaces, carriage returns or escape sequences.
func renderTerminalLine(s string) string {
	s = strings.TrimRight(s, "\r")
	if strings.IndexFunc(s, func(c rune) bool { return c < ' ' && c != '\t' }) >= 0 {
		var out []byte
		at := 0
		for i := 0; i < len(s); i++ {
			switch c := s[i]; {
			case c == '\b':
				at = max(at-1, 0)
			case c == '\r':
				at = 0
			case c == 0x1b && strings.HasPrefix(s[i:], "\x1b["):
				end := strings.IndexFunc(s[i+2:], func(c rune) bool { return c >= '@' })
				if end < 0 {
					return string(out)
				}
				i += end + 2
				if s[i] == 'K' {
					out = out[:at]
				}
			case c < ' ' && c != '\t':
			default:
				if at == len(out) {
					out = append(out, c)
				}
				out[at] = c
				at++
			}
		}
		s = string(out)
	}
	if strings.Contains(s, "--") || strings.Contains(s, "Press ") {
		if m := pagerPattern().FindString(s); m != "" {
			s = s[len(m):]
			for range strings.TrimSpace(m) { // Remove the spaces that overwrote the prompt.
				s = strings.TrimPrefix(s, " ")
			}
		}
	}
	return strings.TrimRight(s, " \t")
}

// configuration holds the lines of one router's configuration.
type configuration struct {
	backupMarkers
	host string // host name from the CLI prompt
	// lines omits comment lines, except those that identify the syntax or close a block comment.
	lines []configLine

	hasContent          bool // hasContent is true if there is more than headers and comments.
	hasDebianInterfaces bool
	header              string // first header line
}

// splitConfigurations splits text into configurations. A new one begins at each CLI prompt and
// header.
func splitConfigurations(text string) ([]configuration, error) {
	if strings.Count(text, "\n") > maxLines {
		return nil, limitError(maxLines, "lines")
	}
	var out []configuration
	var c configuration
	starts := configHeaders()
	number := 0
	for raw := range strings.SplitSeq(text, "\n") {
		number++
		switch {
		case len(raw) > maxLineBytes:
			return nil, limitError(maxLineBytes, fmt.Sprintf("bytes in line %d", number))
		case len(out) >= maxRouters:
			return nil, limitError(maxRouters, "configurations")
		}
		s := renderTerminalLine(raw)
		if m := promptPattern().FindStringSubmatch(promptCandidate(s)); m != nil {
			out = append(out, c)
			c = configuration{host: m[1], backupMarkers: markersForCommand(s)}
			continue
		}
		if hasAnyPrefix(s, starts...) && (!c.hasDebianInterfaces || !strings.HasPrefix(s, frrHeader)) {
			if c.hasContent || c.needsEnd && s == c.header {
				out, c = append(out, c), configuration{}
			}
			c.lines, c.header = nil, cmp.Or(c.header, s)
		}
		c.addLine(number, s)
		if s != "" || pagerPattern().MatchString(raw) {
			// A pager erases its prompt when it continues, so an intact prompt means that the
			// output stopped there.
			c.endsAtPager = s == "" && !strings.ContainsAny(strings.TrimRight(raw, "\r"), "\r\b\x1b")
		}
	}
	return append(out, c), nil
}

func (c *configuration) addLine(number int, s string) {
	text := strings.TrimLeft(s, " \t")
	if text == "" {
		return
	}
	if len(text) == len(s) {
		c.observeLine(s)
	}
	comment := text[0] == '!' || text[0] == '#'
	c.hasDebianInterfaces = c.hasDebianInterfaces || strings.HasPrefix(text, "iface ")
	isStatement := !comment && !hasAnyPrefix(s, "Building configuration", "Current configuration")
	c.hasContent = c.hasContent || isStatement && !datePattern().MatchString(s)
	identifiesSyntax := text[0] == '!' && len(c.lines) == 0
	if !comment || identifiesSyntax || strings.Contains(text, "*/") {
		c.lines = append(c.lines, configLine{text, len(s) - len(text), number})
	}
}

// promptCandidate returns s if it could be a prompt with a command, and "" otherwise. This cheap
// check keeps most lines away from promptPattern.
func promptCandidate(s string) string {
	at := strings.IndexAny(s, "#>$%")
	if at <= 0 || s[0] == ' ' || s[0] == '!' {
		return ""
	}
	return s
}

// appendTokens splits s into tokens and appends them to out. A quoted string is one token, and so
// is each brace, bracket and semicolon.
func appendTokens(out []string, s string) []string {
	for i := 0; i < len(s); {
		switch c := s[i]; c {
		case ' ', '\t':
			i++
		case '{', '}', ';', '[', ']':
			out = append(out, s[i:i+1])
			i++
		case '"':
			end := i + 1
			for end < len(s) && s[end] != '"' {
				if s[end] == '\\' {
					end++
				}
				end++
			}
			end = min(end, len(s))
			out = append(out, truncateWord(s[i+1:end]))
			i = end + 1
		default:
			end := i
			for end < len(s) && !strings.ContainsRune(" \t{};[]\"", rune(s[end])) {
				end++
			}
			out = append(out, truncateWord(s[i:end]))
			i = end
		}
	}
	return out
}

// statementHandler receives a statement's line number and its words, preceded by the words of all
// enclosing blocks. It must not retain w.
type statementHandler func(number int, w []string)

// hiddenMarker is the token that replaces a part of the configuration that Junos did not print.
const hiddenMarker = "<hidden>"

// stripComments removes the comments from a line of a configuration that uses braces. The argument
// open is true if the line begins inside a /* comment, and the boolean result is true if it ends
// inside one. A comment cannot begin in quotes or inside a word, such as the wildcard ge-*/*/*.
func stripComments(s string, open bool) (string, bool) {
	if !open && !strings.Contains(s, "/*") && !strings.Contains(s, "#") {
		return s, false
	}
	out := []byte{' '}
	for quoted := false; s != ""; {
		between := !quoted && strings.IndexByte(" \t;{}", out[len(out)-1]) >= 0
		switch {
		case open:
			comment, after, ended := strings.Cut(s, "*/")
			comment = strings.TrimSpace(comment)
			if comment == "OMITTED" || comment == "ACCESS-DENIED" {
				out = append(out, hiddenMarker+" "...)
			}
			s, open = after, !ended
		case between && s[0] == '#':
			s = ""
		case between && strings.HasPrefix(s, "/*"):
			s, open = s[2:], true
		case quoted && s[0] == '\\' && len(s) > 1:
			out, s = append(out, s[:2]...), s[2:]
		default:
			quoted = quoted != (s[0] == '"')
			out, s = append(out, s[0]), s[1:]
		}
	}
	return string(out), open
}

// scanBraces calls f for each statement in a text whose blocks are enclosed in braces. Statements
// end at a semicolon, and also at the end of a line if perLine is true. It returns errBraces if the
// braces are unbalanced.
func scanBraces(all []configLine, perLine bool, f statementHandler) error {
	var path, tokens []string
	var levels []int
	start := 0 // index in path of the current statement
	comment, stray := false, false
	emit := func(number int) {
		if len(path) > start {
			f(number, path)
		}
	}
	for _, l := range all {
		if len(path) > maxStatementWords {
			return limitError(maxStatementWords, fmt.Sprintf("words in the statement before line %d", l.number))
		}
		l.text, comment = stripComments(l.text, comment)
		tokens = appendTokens(tokens[:0], l.text)
		for _, t := range tokens {
			switch t {
			case "{":
				emit(l.number)
				levels, start = append(levels, start), len(path)
				if len(levels) > maxDepth || start > maxContextWords {
					return nestingError(l.number)
				}
			case "}":
				emit(l.number)
				if len(levels) == 0 {
					path, start = path[:0], 0
					stray = true
					continue
				}
				path, start = path[:start], levels[len(levels)-1]
				levels = levels[:len(levels)-1]
				path = path[:start]
			case ";":
				emit(l.number)
				path = path[:start]
			case "[", "]":
			default:
				path = append(path, t)
			}
		}
		if perLine {
			emit(l.number)
			path = path[:start]
		}
	}
	if len(levels) > 0 || stray || comment {
		return errBraces
	}
	return nil
}

// scanIndented calls f for each statement in a text whose blocks are marked by indentation. If the
// argument quotes is true, a quoted string counts as one word.
func scanIndented(all []configLine, quotes bool, f statementHandler) error {
	type level struct{ indent, length int }
	var path []string
	var levels []level
	for _, l := range all {
		if l.text[0] == '!' || l.text[0] == '#' || strings.HasPrefix(l.text, "exit") || strings.HasPrefix(l.text, "echo ") || l.text == "end" {
			continue
		}
		for len(levels) > 0 && levels[len(levels)-1].indent >= l.indent {
			path = path[:levels[len(levels)-1].length]
			levels = levels[:len(levels)-1]
		}
		if len(levels) > maxDepth || len(path) > maxContextWords {
			return nestingError(l.number)
		}
		levels = append(levels, level{l.indent, len(path)})
		if quotes {
			path = appendTokens(path, l.text)
		} else {
			path = appendFields(path, l.text)
		}
		f(l.number, path)
	}
	return nil
}

// appendFields splits s at white space only, and appends the words to out.
func appendFields(out []string, s string) []string {
	for w := range strings.FieldsSeq(s) {
		out = append(out, truncateWord(w))
	}
	return out
}

// abbreviates reports whether word is a prefix of keyword and has at least the given length.
func abbreviates(word, keyword string, least int) bool {
	return len(word) >= least && strings.HasPrefix(keyword, word)
}
