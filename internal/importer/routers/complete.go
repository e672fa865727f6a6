package routers

import (
	"errors"
	"slices"
	"strings"
)

// backupMarkers records the signs that a text is a backup of a router's complete configuration.
// These signs determine how the text must end if it is not truncated. Excerpts and hand-written
// files have none.
type backupMarkers struct {
	// needsEnd is true if the text must end with "end", as EOS, IOS XR and vtysh output does.
	needsEnd bool
	// sros is true for SR OS, whose classic CLI ends with "exit all" and whose MD-CLI closes its
	// braces.
	sros bool
	// needsFinished is true if SR OS's "# Generated" line was seen without the matching "#
	// Finished" line. Backup tools that strip these comments remove both.
	needsFinished bool
	junos         bool
	endsAtPager   bool // endsAtPager is true if the text ends at a pager's prompt.
}

func hasAnyPrefix(s string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(s, p) })
}

// observeLine updates the markers from an unindented line.
func (m *backupMarkers) observeLine(s string) {
	if _, vendor, ok := strings.Cut(s, "RANCID-CONTENT-TYPE: "); ok {
		m.needsEnd = vendor == "cisco" || hasAnyPrefix(vendor, "arista", "cisco-xr", "ios-xr", "ios-exr", "frr")
		m.sros, m.junos = hasAnyPrefix(vendor, "sros"), hasAnyPrefix(vendor, "jun")
	}
	switch {
	case hasAnyPrefix(s, "! Command: show run", "! Command: show start", "! Startup-config ", "!! IOS XR Configuration", "Building configuration", "Current configuration"),
		// These lines remain if a backup tool strips the header.
		hasAnyPrefix(s, "! device: ", "! boot system ", "transceiver qsfp default-mode ", "no aaa root", "!! Last configuration change", "interface MgmtEth"),
		hasAnyPrefix(s, "! Last configuration change", "! Cisco IOS ", "! Node   "):
		// The last prefix is from "show platform".
		m.needsEnd = true
	case hasAnyPrefix(s, "# TiMOS-", `echo "System Configuration"`):
		m.sros = true
	case hasAnyPrefix(s, "# Generated "):
		m.needsFinished = m.sros
	case hasAnyPrefix(s, "# Finished"):
		m.needsFinished = false
	case hasAnyPrefix(s, "## Last c"):
		m.junos = true
	}
}

// markersForCommand returns the backup markers that the CLI prompt line s implies. Markers are set
// if the command in that line, which may be abbreviated, prints the complete configuration.
func markersForCommand(s string) backupMarkers {
	for _, pipe := range []string{" | no-more", " | display set", " | display omit"} {
		s = strings.Replace(s, pipe, "", 1)
	}
	last := s[strings.LastIndexByte(s, ' ')+1:]
	return backupMarkers{needsEnd: abbreviates(last, "running-config", 3), junos: strings.Contains(s, "> sh") && abbreviates(last, "configuration", 4)}
}

// checkComplete returns an error if the configuration lacks the ending that its markers require.
func (c configuration) checkComplete(s syntax) error {
	mayBeJunos := s == junosBraces || s == unknownSyntax
	missing := ""
	switch {
	case c.endsAtPager:
		missing = "the text after the last pager prompt"
	case c.needsEnd && !c.endsWith("end"):
		missing = `the final "end"`
	case c.sros && s != srosBraces && !c.endsWith("exit all"):
		missing = `the final "exit all"`
	case c.needsFinished && s == srosBraces && !slices.ContainsFunc(c.lines, func(l configLine) bool { return l.text == "}" }):
		missing = `the final "# Finished"`
	case c.junos && mayBeJunos &&
		!slices.ContainsFunc(c.lines, func(l configLine) bool {
			return l.indent <= c.lines[0].indent && hasAnyPrefix(l.text, "interfaces ", "protect: interfaces ")
		}):
		missing = `the "interfaces" section`
	default:
		return nil
	}
	return errors.New("the backup is truncated: " + missing + " is missing; save the whole configuration again")
}

// endsWith reports whether marker follows the last statement of each router in the configuration.
func (c configuration) endsWith(marker string) bool {
	var begun, ended bool
	var host, block string
	for _, l := range c.lines {
		first, rest, _ := strings.Cut(l.text, " ")
		switch {
		case l.text == marker:
			// Inside these IOS XR blocks, "end" may be a truncated end-policy, end-set or endif.
			inPolicyBlock := block == "route-policy" || block == "group" || strings.HasSuffix(block, "-set")
			ended = begun && l.indent <= c.lines[0].indent && !inPolicyBlock
		case first == "hostname" && l.indent == 0:
			if host != "" && host != rest && !ended {
				return false
			}
			host, ended = rest, false
		case slices.Contains([]string{"interface", "router", "ip", "ipv6", "configure"}, first):
			begun, ended = true, false
		}
		if l.indent == 0 && !strings.HasPrefix(first, "end-") {
			block = first
		} else if l.indent == 0 {
			block = ""
		}
	}
	return ended
}
