package routers

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/importer"
)

// Read parses the router configurations in text, which was read from file. The findings describe
// lines that were not understood. An error means that the text is truncated, damaged or too large.
// If there are findings or an error, the returned routers hold what could be parsed and may lack
// links.
func Read(file, text string) ([]*Router, []importer.Finding, error) {
	if !strings.Contains(text, "\n") {
		// A file without line feeds has classic Mac OS line endings. In other files, a lone
		// carriage return comes from a pager and must stay.
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	r := parser{file: file, budget: &objectBudget{}}
	all, err := splitConfigurations(strings.Map(normalizePastedRune, text))
	for _, c := range all {
		err = cmp.Or(err, r.parseConfiguration(c))
		if r.budget.err != nil {
			return nil, nil, fmt.Errorf("cannot read %s: %w", file, r.budget.err)
		}
	}
	for _, one := range r.routers {
		if one.Name == "" {
			one.Name = strings.TrimSuffix(path.Base(file), ".gz")
			one.Name = strings.TrimSuffix(one.Name, path.Ext(one.Name))
		}
		for _, i := range one.Interfaces {
			for _, m := range i.unparsed {
				r.addFinding(m.line, "address on %s not understood: %s", i.Name, m.text)
			}
		}
	}
	if len(r.findings) > maxFindings {
		err = cmp.Or(err, limitError(maxFindings, "lines that cannot be parsed"))
	}
	if err != nil {
		return r.routers, r.findings, fmt.Errorf("cannot read all of %s: %w", file, err)
	}
	if len(r.routers)+len(r.findings) == 0 {
		return nil, []importer.Finding{{Place: file, Text: "no interfaces: the backup is empty, or not a supported router configuration"}}, nil
	}
	return r.routers, r.findings, nil
}

// addFinding records a finding about the line with the given number. It stops recording once
// maxFindings is exceeded.
func (r *parser) addFinding(number int, format string, args ...any) {
	if len(r.findings) <= maxFindings {
		r.findings = append(r.findings, importer.Finding{Place: fmt.Sprintf("%s:%d", r.file, number), Text: fmt.Sprintf(format, args...)})
	}
}

// Errors that concern the text as a whole.
var (
	errIndent = errors.New("the lines have lost their indentation, so statements cannot be assigned to their interfaces; save the configuration again")
	errBraces = errors.New("braces are missing: the configuration is incomplete; save it again, without a pager")
)

// parser holds the state of one call of Read.
type parser struct {
	file   string
	budget *objectBudget
	*routerBuilder
	routers  []*Router
	findings []importer.Finding
}

// parseConfiguration detects the syntax of one configuration, parses it and appends its routers to
// r.routers.
func (r *parser) parseConfiguration(c configuration) error {
	r.routerBuilder = newRouterBuilder(r.file, r.budget)
	r.fallbackName = c.host
	before, kind := len(r.routers), detectSyntax(c.lines)
	truncatedErr := c.checkComplete(kind)
	if truncatedErr != nil && kind != junosBraces && len(c.lines) > 0 {
		// Drop the last line, because it may be cut off anywhere, for example after the /3 of a
		// /30.
		c.lines = c.lines[:len(c.lines)-1]
	}
	var err error
	switch kind {
	case junosBraces:
		err = scanBraces(c.lines, false, r.budget.skipAfterLimit(r.parseJunosStatement))
	case junosSet:
		scanSetCommands(c.lines, r.budget.skipAfterLimit(r.parseJunosStatement))
	case srosBraces:
		if n := len(c.lines); scanBraces(c.lines, true, func(int, []string) {}) != nil && n > 0 && !strings.HasSuffix(c.lines[n-1].text, "}") {
			c.lines, truncatedErr = c.lines[:n-1], errBraces
		}
		err = scanBraces(c.lines, true, r.budget.skipAfterLimit(r.parseSROSStatement))
	case srosClassic:
		err = scanIndented(c.lines, true, r.budget.skipAfterLimit(r.parseSROSStatement))
	case cisco:
		if hasLostIndentation(c.lines) {
			return errIndent
		}
		if c.hasDebianInterfaces {
			indentStanzas(c.lines)
		}
		err = scanIndented(c.lines, false, r.budget.skipAfterLimit(r.parseCiscoStatement))
	case unknownSyntax:
	}
	r.finishRouter()
	if err == nil {
		r.reportUnassignedAddresses(c.lines, r.routers[before:])
	}
	return cmp.Or(err, truncatedErr)
}

// reportUnassignedAddresses adds a finding for each line that sets an interface address whose
// subnet is on none of the parsed interfaces. Such a line shows that the parser did not understand
// the enclosing block.
func (r *parser) reportUnassignedAddresses(all []configLine, found []*Router) {
	known, reported := map[netip.Prefix]bool{}, map[int]bool{}
	for _, one := range found {
		for _, i := range one.Interfaces {
			for _, p := range i.Addresses {
				known[p.Masked()] = true
			}
			for _, m := range i.unparsed {
				reported[m.line] = true
			}
		}
	}
	for n, l := range all {
		p := interfaceAddress(l.text, all[min(n+1, len(all)-1)].text)
		isGlobal := p.IsValid() && p.Addr().IsGlobalUnicast()
		if isGlobal && !known[p.Masked()] && !reported[l.number] {
			r.addFinding(l.number, "address of an unknown interface: %s", truncateWord(l.text))
		}
	}
}

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// mistypedAddressPattern matches an IPv4 prefix that may have commas, spaces or a backslash in
	// it, or lack the space before it. It captures the five numbers.
	mistypedAddressPattern = spelling.Pattern(`([0-9]{1,3}) ?[.,] ?([0-9]{1,3}) ?[.,] ?([0-9]{1,3}) ?[.,] ?([0-9]{1,3}) ?[/\\] ?([0-9]+)`)
	spacedSlashPattern     = spelling.Pattern(` +/ *|/ +`)
	// joinedIPv6Pattern matches the start of an IPv6 address that lacks the space after the keyword.
	joinedIPv6Pattern = spelling.Pattern(`address([0-9a-f]{1,4}:)`)
)

// interfaceAddress returns the prefix in a line of any syntax that appears to set an interface
// address, or the zero prefix. The address or its length may be in the next line. It tolerates
// typing errors, so that the caller can report a line that the parsers have skipped.
func interfaceAddress(text, next string) netip.Prefix {
	text = strings.ToLower(text)
	if !strings.Contains(text, "add") && !hasAnyPrefix(text, "ip a", "ipv6 a") || hasAnyPrefix(text, "no ", "delete ", "/*", "#", "!") {
		return netip.Prefix{}
	}
	isWrapped := strings.HasSuffix(text, "address")
	if isWrapped || hasAnyPrefix(next, "netmask ", "prefix-length ", "/") {
		text += " " + next
	}
	text = mistypedAddressPattern().ReplaceAllString(text, " $1.$2.$3.$4/$5")
	text = joinedIPv6Pattern().ReplaceAllString(text, "address $1")
	text = spacedSlashPattern().ReplaceAllString(text, "/")
	w := slices.DeleteFunc(appendTokens(nil, text), func(s string) bool { return s == "virtual" || s == "{" })
	at := slices.IndexFunc(w, func(s string) bool { return abbreviates(s, "address", 3) })
	isIPCommand := len(w) > 2 && (w[0] == "ip" || w[0] == "ipv6")
	if isIPCommand && abbreviates(w[1], "address", 1) {
		at = 1
	}
	if at < 0 {
		return netip.Prefix{}
	}
	p, _ := parsePrefix(w[at+1:])
	if at+3 < len(w) && (w[at+2] == "netmask" || w[at+2] == "prefix-length") {
		a, _ := parseAddress(w[at+1])
		p = netip.PrefixFrom(a, parsePrefixLength(w[at+3]))
	}
	// A prefix without host bits is a packet or route filter, not an interface address.
	lacksHostBits := p == p.Masked() && p.Bits()+1 < p.Addr().BitLen()
	if p.IsSingleIP() || lacksHostBits || w[0] == "description" {
		return netip.Prefix{}
	}
	return p
}

// setHostname sets the name of the current router. If that router already has another name and has
// interfaces, it starts a new router.
func (r *parser) setHostname(name string) {
	if r.Name != "" && r.Name != name && len(r.Interfaces) > 0 {
		r.finishRouter()
		r.routerBuilder = newRouterBuilder(r.file, r.budget)
	}
	r.Name = strings.Clone(name)
}

func (r *parser) finishRouter() {
	if one := r.build(); one != nil {
		r.routers = append(r.routers, one)
	}
}

type syntax int

const (
	unknownSyntax syntax = iota
	junosBraces
	junosSet
	srosBraces
	srosClassic
	cisco // IOS XR, EOS and FRR
)

// detectSyntax returns the syntax of a configuration, based on the first line that identifies one.
func detectSyntax(all []configLine) syntax {
	block := false // true once a line has opened a block
	for _, l := range all {
		first, rest, _ := strings.Cut(l.text, " ")
		endsStatement := strings.HasSuffix(l.text, ";") || strings.Contains(l.text, "; ##") || strings.Contains(l.text, "; }")
		switch {
		case l.text[0] == '#':
		case strings.HasSuffix(l.text, "{"):
			block = true
		case first == "set" && !block:
			return junosSet
		case l.text[0] != '!' && endsStatement:
			return junosBraces
		case block && first != "}" && !strings.HasPrefix(first, "/*"):
			return srosBraces
		default:
			if s := syntaxFromFirstWord(first, rest); s != unknownSyntax {
				return s
			}
		}
	}
	return unknownSyntax
}

// syntaxFromFirstWord returns the syntax that a line outside of braces implies, given the line's
// first word and the rest of it.
func syntaxFromFirstWord(first, rest string) syntax {
	switch first {
	case "set", "deactivate":
		return junosSet
	case "/configure":
		return srosBraces
	case "configure": // Without arguments, "configure" starts a session in any of the syntaxes.
		if rest != "" {
			return srosBraces
		}
	case "echo":
		return srosClassic
	case "system", "service", "log":
		if rest == "" {
			return srosClassic
		}
	case "interface", "router":
		if rest == "" || rest == "Base" || strings.HasPrefix(rest, `"`) {
			return srosClassic
		}
		return cisco
	case "hostname", "frr", "ip", "ipv6", "vrf", "route-map", "auto", "iface":
		return cisco
	}
	if first[0] == '!' || abbreviates(first, "interface", 3) {
		return cisco
	}
	return unknownSyntax
}

// hasLostIndentation reports whether no line is indented although an interface statement is
// followed by an address line.
func hasLostIndentation(all []configLine) bool {
	inside, address := false, false
	for _, l := range all {
		if l.indent > 0 {
			return false
		}
		first, rest, _ := strings.Cut(l.text, " ")
		inside = inside || abbreviates(first, "interface", 3)
		isIPCommand := first == "ip" || first == "ipv4" || first == "ipv6"
		setsAddress := isIPCommand && strings.HasPrefix(rest, "add")
		address = address || inside && setsAddress
	}
	return address
}
