package setup

// This file holds the parts of the vendors' syntax that a template cannot express well.

import (
	"fmt"
	"hash/crc32"
	"math"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/tidegate/tidegate/bgp/community"
)

// birdName converts name into an identifier that BIRD accepts without quotes.
func birdName(name string) string { return strings.NewReplacer("-", "_", ".", "_").Replace(name) }

// birdCommunity returns c in BIRD's syntax.
func birdCommunity(c community.Community) string {
	switch c.Form {
	case community.Large:
		return fmt.Sprintf("(%d, %d, %d)", c.ASN, c.Local[0], c.Local[1])
	case community.Target:
		return fmt.Sprintf("(rt, %d, %d)", c.ASN, c.Local[0])
	case community.Origin:
		return fmt.Sprintf("(ro, %d, %d)", c.ASN, c.Local[0])
	default:
		return fmt.Sprintf("(%d, %d)", c.ASN, c.Local[0])
	}
}

// birdAttribute returns the name of the route attribute that holds c in BIRD.
func birdAttribute(c community.Community) string {
	switch c.Form {
	case community.Large:
		return "bgp_large_community"
	case community.Target, community.Origin:
		return "bgp_ext_community"
	default:
		return "bgp_community"
	}
}

// OverlongName returns the first identifier in the output so far that is longer than the limit, or
// an empty string.
func (v *view) OverlongName(limit int) string {
	isSeparator := func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for name := range strings.FieldsFuncSeq(v.w.out.String(), isSeparator) {
		if len(name) > limit {
			return name
		}
	}
	return ""
}

// gobgpExtended returns the extended communities among l in GoBGP's syntax.
func gobgpExtended(l communityList) []string {
	extended := append(l.ofForm(community.Target), l.ofForm(community.Origin)...)
	return strings.Fields(strings.ReplaceAll(extended.String(), "ro:", "soo:"))
}

// junosUnit returns the configuration path of an interface such as ae10.100. The default unit is 0.
func junosUnit(iface string) string {
	name, unit, ok := strings.Cut(iface, ".")
	if !ok {
		unit = "0"
	}
	return name + " unit " + unit
}

// junosMember formats c as a member of a Junos community.
func junosMember(c community.Community) string {
	switch c.Form {
	case community.Large:
		return "large:" + c.String()
	case community.Target:
		return "target:" + junosExtended(strings.TrimPrefix(c.String(), "rt:"))
	case community.Origin:
		return "origin:" + junosExtended(strings.TrimPrefix(c.String(), "ro:"))
	default:
		return c.String()
	}
}

// junosMembers formats communities as a Junos member list.
func junosMembers(l communityList) string {
	var members []string
	for _, c := range l {
		members = append(members, junosMember(c))
	}
	return "[ " + strings.Join(members, " ") + " ]"
}

// junosExtended appends "L" to a four-octet AS number in an extended community, as in 65550L:666.
func junosExtended(text string) string {
	admin, value, _ := strings.Cut(text, ":")
	if asn, err := strconv.ParseUint(admin, 10, 32); err == nil && asn > math.MaxUint16 {
		return admin + "L:" + value
	}
	return text
}

// srosMember formats c as a member of an SR OS community.
func srosMember(c community.Community) string {
	return strings.NewReplacer("rt:", "target:", "ro:", "origin:").Replace(c.String())
}

// These are the maximum lengths of a policy object's name and of a community expression on SR OS.
const (
	srosMaxNameLength       = 64
	srosMaxExpressionLength = 900
)

// AnyTagExpression returns the SR OS community expression that matches routes with any of the tags.
// It adds a step for the operator if the expression is too long.
func (v *view) AnyTagExpression(tags communityList) string {
	var objects []string
	for _, tag := range tags {
		objects = append(objects, "["+v.objectName(tag)+"]")
	}
	text := strings.Join(objects, " OR ")
	if len(text) > srosMaxExpressionLength {
		v.w.addTodo(fmt.Sprintf("expressions: SR OS allows at most %d characters, but one community expression here has %d: "+
			"split its entry into two, each with half of the tags", srosMaxExpressionLength, len(text)))
	}
	return text
}

var objectNamePattern = regexp.MustCompile(`tidegate-[\w.-]*\w`)

// shortenNames replaces the end of each object name that is too long for SR OS with its checksum.
func shortenNames(text string) string {
	return objectNamePattern.ReplaceAllStringFunc(text, func(name string) string {
		if len(name) <= srosMaxNameLength {
			return name
		}
		return fmt.Sprintf("%s-%08x", name[:srosMaxNameLength-9], crc32.ChecksumIEEE([]byte(name)))
	})
}

// PrefixListEntries returns the entries of the FRR or EOS prefix list that permits the host routes
// inside the official prefixes and outside the protected ones.
func (f family) PrefixListEntries() (entries []string) {
	add := func(action string, prefixes []netip.Prefix, lengths string) {
		for _, p := range prefixes {
			text := fmt.Sprintf("seq %d %s %s", 5*(len(entries)+1), action, p)
			if !p.IsSingleIP() {
				text += fmt.Sprintf(" %s %d", lengths, f.Bits)
			}
			entries = append(entries, text)
		}
	}
	add("deny", f.Protected, "le")
	add("permit", f.Official, "ge")
	return entries
}

// taggedEntries is the number of route-map entries that match routes with any tag: one for standard
// and one for large communities.
const taggedEntries = 2

const renumberAdvice = "Sequence numbers up to %[1]d are overwritten: first renumber your own entries to above %[1]d"

// ExportMap returns the placeholder for the operator's route-map towards a provider, on FRR and
// EOS. The configuration adds the tagged entries to it, after the given number of other entries.
func (v *view) ExportMap(p provider, entries int) string {
	return v.placeholder("export-to-"+p.Name, "the outbound route-map for the neighbour %[2]s. "+renumberAdvice, entries+taggedEntries, p.Sessions())
}

// OtherExportMap is like ExportMap, for all other neighbours.
func (v *view) OtherExportMap() string {
	return v.placeholder("export-to-others", "the outbound route-map for every other neighbour, including iBGP neighbours. "+renumberAdvice, taggedEntries)
}
