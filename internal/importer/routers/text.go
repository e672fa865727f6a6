package routers

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
)

// line is one of a file, without what a terminal adds.
type line struct {
	text   string
	indent int
	number int
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// pager finds what a pager wrote, where a program took away the characters that delete it.
	pager = spelling.Pattern(`^\s*(-+ ?\(?[Mm]ore[^-]*-+|Press (any key to continue|Q to quit)[^.]*\.?)`)
	// date finds the line that IOS XR, and optionally Junos, prints before the answer to a command.
	date = spelling.Pattern(`^((Mon|Tue|Wed|Thu|Fri|Sat|Sun) )?[A-Z][a-z]{2} +[0-9]+ `)
	// prompt finds a command that prints a configuration, with the host name before it.
	prompt = spelling.Pattern(`^(?:\{[^}]*\} *)?(?:\*?[A-D]:|RP/[^:]*:)?(?:[\w.-]+@)?([A-Za-z0-9][\w.-]*)(?::\S*)?(?:\([^)]*\))?[#>$%] *(?:do +)?(?:sh|show|admin|display|info|more|cat|vtysh|sudo|write)\b`)
)

// ofFRR is what the file of FRR begins with. That of the addresses may stand before it, and belongs to the same router.
const ofFRR = "frr version "

// headers are what configurations begin with.
func headers() []string {
	return []string{
		"!! IOS XR Configuration", "!RANCID-CONTENT-TYPE", "#RANCID-CONTENT-TYPE", "! Command: show run", "# TiMOS-", "Building configuration", "## Last c",
		ofFRR, "Current configuration", "set version ",
	}
}

// screen is what a terminal shows of a line: pagers delete what they wrote with backspaces, carriage returns or escape sequences.
func screen(s string) string {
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
				if i += end + 2; s[i] == 'K' {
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
		if m := pager().FindString(s); m != "" {
			s = s[len(m):]
			for range strings.TrimSpace(m) { // blanks that deleted it
				s = strings.TrimPrefix(s, " ")
			}
		}
	}
	return strings.TrimRight(s, " \t")
}

// configuration is the lines of one router.
type configuration struct {
	marks
	host  string // of the prompt
	lines []line // without comments, unless they tell the syntax

	content bool // there is more than headers and comments
	linux   bool
	header  string // the first one
}

// split cuts a text where a configuration begins.
func split(text string) ([]configuration, error) {
	if strings.Count(text, "\n") > maxLines {
		return nil, overLimit(maxLines, "lines")
	}
	var out []configuration
	var c configuration
	starts := headers()
	number := 0
	for raw := range strings.SplitSeq(text, "\n") {
		number++
		switch {
		case len(raw) > maxLine:
			return nil, overLimit(maxLine, fmt.Sprintf("bytes in line %d", number))
		case len(out) >= maxRouters:
			return nil, overLimit(maxRouters, "configurations")
		}
		s := screen(raw)
		if m := prompt().FindStringSubmatch(promptOf(s)); m != nil {
			out = append(out, c)
			c = configuration{host: m[1], marks: commandMarks(s)}
			continue
		}
		if hasPrefix(s, starts...) && (!c.linux || !strings.HasPrefix(s, ofFRR)) {
			if c.content || c.end && s == c.header {
				out, c = append(out, c), configuration{}
			}
			c.lines, c.header = nil, cmp.Or(c.header, s)
		}
		if c.add(number, s); s != "" || pager().MatchString(raw) {
			c.paged = s == "" && !strings.ContainsAny(strings.TrimRight(raw, "\r"), "\r\b\x1b") // a pager deletes its prompt when it continues
		}
	}
	return append(out, c), nil
}

func (c *configuration) add(number int, s string) {
	text := strings.TrimLeft(s, " \t")
	if text == "" {
		return
	}
	if len(text) == len(s) {
		c.note(s)
	}
	comment := text[0] == '!' || text[0] == '#'
	c.linux = c.linux || strings.HasPrefix(text, "iface ")
	isStatement := !comment && !hasPrefix(s, "Building configuration", "Current configuration")
	c.content = c.content || isStatement && !date().MatchString(s)
	identifiesSyntax := text[0] == '!' && len(c.lines) == 0
	if !comment || identifiesSyntax || strings.Contains(text, "*/") {
		c.lines = append(c.lines, line{text, len(s) - len(text), number})
	}
}

// promptOf returns a line that may be a prompt with a command, else nothing, since most are not.
func promptOf(s string) string {
	at := strings.IndexAny(s, "#>$%")
	if at <= 0 || s[0] == ' ' || s[0] == '!' {
		return ""
	}
	return s
}

// words splits a line. In quotes, blanks belong to the word; braces, brackets and semicolons stand alone.
func words(out []string, s string) []string {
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
			out = append(out, clip(s[i+1:end]))
			i = end + 1
		default:
			end := i
			for end < len(s) && !strings.ContainsRune(" \t{};[]\"", rune(s[end])) {
				end++
			}
			out = append(out, clip(s[i:end]))
			i = end
		}
	}
	return out
}

// statement is called with the words of a statement after those of all that it stands in. They are gone when it returns.
type statement func(number int, w []string)

// hidden is the word that stands for what Junos did not print.
const hidden = "<hidden>"

// uncomment removes the comments from a line of a syntax with braces. Open says whether a /* comment is open, before and after the line. No
// comment begins in quotes or inside a word, such as the wildcard ge-*/*/*.
func uncomment(s string, open bool) (string, bool) {
	if !open && !strings.Contains(s, "/*") && !strings.Contains(s, "#") {
		return s, false
	}
	out := []byte{' '}
	for quoted := false; s != ""; {
		between := !quoted && strings.IndexByte(" \t;{}", out[len(out)-1]) >= 0
		switch {
		case open:
			comment, after, ended := strings.Cut(s, "*/")
			if comment = strings.TrimSpace(comment); comment == "OMITTED" || comment == "ACCESS-DENIED" {
				out = append(out, hidden+" "...)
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

// braces reads a text with blocks in braces. Statements end at a semicolon, or with perLine at the end of each line. Unbalanced braces are
// errBraces.
func braces(all []line, perLine bool, f statement) error {
	var path, tokens []string
	var levels []int
	start := 0 // of the statement in path
	comment, stray := false, false
	say := func(number int) {
		if len(path) > start {
			f(number, path)
		}
	}
	for _, l := range all {
		if len(path) > maxStatement {
			return overLimit(maxStatement, fmt.Sprintf("words in the statement before line %d", l.number))
		}
		l.text, comment = uncomment(l.text, comment)
		tokens = words(tokens[:0], l.text)
		for _, t := range tokens {
			switch t {
			case "{":
				say(l.number)
				levels, start = append(levels, start), len(path)
				if len(levels) > maxDepth || start > maxContext {
					return tooDeep(l.number)
				}
			case "}":
				say(l.number)
				if len(levels) == 0 {
					path, start = path[:0], 0
					stray = true
					continue
				}
				path, start = path[:start], levels[len(levels)-1]
				levels = levels[:len(levels)-1]
				path = path[:start]
			case ";":
				say(l.number)
				path = path[:start]
			case "[", "]":
			default:
				path = append(path, t)
			}
		}
		if perLine {
			say(l.number)
			path = path[:start]
		}
	}
	if len(levels) > 0 || stray || comment {
		return errBraces
	}
	return nil
}

// indented reads a text in which a line belongs to the last one that is less indented.
func indented(all []line, quotes bool, f statement) error {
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
		if len(levels) > maxDepth || len(path) > maxContext {
			return tooDeep(l.number)
		}
		levels = append(levels, level{l.indent, len(path)})
		if quotes {
			path = words(path, l.text)
		} else {
			path = fields(path, l.text)
		}
		f(l.number, path)
	}
	return nil
}

// fields splits at blanks alone.
func fields(out []string, s string) []string {
	for w := range strings.FieldsSeq(s) {
		out = append(out, clip(w))
	}
	return out
}

// abbreviates reports whether a word is the keyword, or at least its first few letters.
func abbreviates(word, keyword string, least int) bool {
	return len(word) >= least && strings.HasPrefix(keyword, word)
}
