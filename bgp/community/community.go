// Package community parses and formats BGP communities: standard communities (RFC 1997), the route
// target and route origin extended communities (RFC 4360), and large communities (RFC 8092). The
// policy, the BGP speaker and the router setup use its Community type for all of these forms.
package community

import (
	"fmt"
	"strconv"
	"strings"
)

// Form identifies the type of a community.
type Form uint8

// The supported forms of a community.
const (
	Standard Form = 1 // 64500:666
	Large    Form = 2 // 64500:1:666
	Target   Form = 3 // rt:64500:666
	Origin   Form = 4 // ro:64500:666
)

// Community is a BGP community of any Form. Values can be compared with ==.
type Community struct {
	Form Form
	ASN  uint32 // first number (global administrator)
	// Local holds the numbers after ASN. Only large communities use Local[1].
	Local [2]uint32
}

// Blackhole returns the well-known community BLACKHOLE (RFC 7999 section 5).
func Blackhole() Community { return Community{Form: Standard, ASN: 65535, Local: [2]uint32{666}} }

// NoExport returns the well-known community NO_EXPORT (RFC 1997).
func NoExport() Community { return Community{Form: Standard, ASN: 65535, Local: [2]uint32{65281}} }

// Tidegate returns the large community that marks the routes that tidegate nodes in AS asn
// announce, so that router policies can match on it. 0x7467 is "tg" in ASCII.
func Tidegate(asn uint32) Community {
	return Community{Form: Large, ASN: asn, Local: [2]uint32{0x7467, 1}}
}

// Error describes text that is not a valid community, and how to correct it.
type Error struct{ Problem, Fix string }

// Error returns the problem and the fix.
func (e *Error) Error() string { return e.Problem + "; " + e.Fix }

const syntaxHint = "write 64500:666, a large one as 64500:1:666, or an extended one as rt:64500:666 or ro:64500:666"

// Parse parses a community in one of the forms that String returns, or an alias such as "blackhole"
// or "target:64500:666". Errors are of type *Error.
func Parse(text string) (Community, error) {
	bad := func(problem string) (Community, error) {
		return Community{}, &Error{Problem: strconv.Quote(text) + " " + problem, Fix: syntaxHint}
	}
	words := strings.Split(strings.ToLower(strings.TrimSpace(text)), ":")
	c := Community{Form: Standard}
	switch words[0] {
	case "blackhole":
		if len(words) == 1 {
			return Blackhole(), nil
		}
	case "rt", "target":
		c.Form, words = Target, words[1:]
	case "ro", "soo", "origin":
		c.Form, words = Origin, words[1:]
	case "large":
		c.Form, words = Large, words[1:]
	default:
		if len(words) == 3 {
			c.Form = Large
		}
	}
	want := 2
	if c.Form == Large {
		want = 3
	}
	if len(words) != want {
		return bad("is not a valid BGP community")
	}
	var numbers [3]uint32
	for i, w := range words {
		n, err := strconv.ParseUint(w, 10, 32)
		if err != nil {
			return bad(fmt.Sprintf("is not a valid BGP community: %q is not a number of at most 32 bits", w))
		}
		numbers[i] = uint32(n)
	}
	c.ASN, c.Local = numbers[0], [2]uint32{numbers[1], numbers[2]}
	const most = 0xffff
	extended := c.Form == Target || c.Form == Origin
	switch {
	case c.Form == Standard && (c.ASN > most || c.Local[0] > most):
		return bad("does not fit into a standard community, which has two numbers of at most 65535")
	case extended && c.ASN > most && c.Local[0] > most:
		return bad("does not fit into an extended community: one of its numbers must be at most 65535")
	}
	return c, nil
}

// String returns c in the text form that Parse accepts.
func (c Community) String() string {
	switch c.Form {
	case Large:
		return fmt.Sprintf("%d:%d:%d", c.ASN, c.Local[0], c.Local[1])
	case Target:
		return fmt.Sprintf("rt:%d:%d", c.ASN, c.Local[0])
	case Origin:
		return fmt.Sprintf("ro:%d:%d", c.ASN, c.Local[0])
	case Standard:
	}
	return fmt.Sprintf("%d:%d", c.ASN, c.Local[0])
}

// WellKnown reports whether c is a standard community in the reserved ranges 0:* and 65535:*, on
// which routers may act without configuration (RFC 1997, RFC 7999).
func (c Community) WellKnown() bool { return c.Form == Standard && (c.ASN == 0 || c.ASN == 0xffff) }
