package flowspec

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// actionHint is the advice in the error for a missing or unknown action.
const actionHint = "write accept, discard, rate 10Mbps, rate 5kpps, sample, continue, redirect 65001:666, mark 8 or redirect-ip 192.0.2.1"

// parseActions parses the actions from "=>" to the end of a rule of family f, and returns them in
// the order of the text.
func (p *parser) parseActions(f Family) ([]Action, error) {
	at, word := p.word()
	if word == "accept" {
		at, word = p.word()
		if word != "" {
			return nil, p.fail(at, word, nil, "nothing may follow accept")
		}
		return nil, nil
	}
	var out []Action
	for {
		a, err := p.parseAction(at, word)
		if err != nil {
			return nil, err
		}
		text := p.in[at:p.pos]
		if err := a.validateForFamily(f); err != nil {
			return nil, p.wrap(at, text, err)
		}
		for _, b := range out {
			if err := checkInterference(b, a); err != nil {
				return nil, p.wrap(at, "", err)
			}
		}
		out = append(out, a)
		next, sep := p.word()
		if sep == "" {
			return out, nil
		}
		if sep != "," {
			return nil, p.fail(next, sep, nil, "actions must be separated by a comma")
		}
		at, word = p.word()
	}
}

// parseAction parses the action that begins with the given word. The argument at is the word's
// offset in the input.
func (p *parser) parseAction(at int, word string) (Action, error) {
	switch word {
	case "discard":
		return p.parseOptionalASN(Discard())
	case "rate":
		a, err := p.parseRate()
		if err != nil {
			return a, err
		}
		return p.parseOptionalASN(a)
	case "stop":
		return Action{Type: TrafficAction}, nil
	case "sample":
		return Action{Type: TrafficAction, Sample: true, Continue: p.acceptWord("continue")}, nil
	case "continue":
		return Action{Type: TrafficAction, Sample: p.acceptWord("sample"), Continue: true}, nil
	case "redirect":
		t, err := p.parseRouteTarget()
		return Redirect(t), err
	case "mark":
		start, text := p.word()
		v, err := p.number(DSCP, start, text)
		return Mark(uint8(v)), err
	case "redirect-ip":
		return p.parseRedirectIP()
	}
	return Action{}, p.fail(at, word, ErrAction, "not an action").advise("%s", actionHint)
}

// acceptWord consumes the next word of the input if it equals the given word, and reports whether
// it did.
func (p *parser) acceptWord(word string) bool {
	next := p.pos
	if _, text := p.word(); text == word {
		return true
	}
	p.pos = next
	return false
}

// parseOptionalASN parses the "as ASN" that may follow a rate or discard, and returns the action
// with that AS number set.
func (p *parser) parseOptionalASN(a Action) (Action, error) {
	if !p.acceptWord("as") {
		return a, nil
	}
	start, text := p.word()
	asn, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return a, p.fail(start, text, ErrValue, "not an AS number")
	}
	a.ASN = ASN(asn)
	return a, nil
}

func (p *parser) parseRate() (Action, error) {
	at, text := p.word()
	// The unit may be a separate word, as in "10 Mbps".
	if text != "" && strings.Trim(text, "0123456789.") == "" {
		next := p.pos
		if _, unit := p.word(); unit != "" && unit != "," && unit != "as" {
			text += " " + unit
		} else {
			p.pos = next
		}
	}
	a, err := parseRateAction(text)
	if err != nil {
		wrong := p.wrap(at, "", err)
		if wrong.Fix == "" {
			wrong.Fix = "write discard or a rate of at least 8bps or 1pps, such as 10Mbps or 5kpps"
		}
		return Action{}, wrong
	}
	if err := a.Validate(); err != nil { // rate too large to encode
		return Action{}, p.wrap(at, text, err)
	}
	return a, nil
}

// parseRateAction parses a rate in bits, bytes or packets per second, and returns the rate limit
// action that corresponds to its unit.
func parseRateAction(text string) (Action, error) {
	if _, unit, _ := spelling.Rate(text, spelling.Anything); unit == spelling.Packets {
		r, err := ParsePacketRate(text)
		return RatePackets(r), err
	}
	r, err := ParseRate(text)
	return RateLimit(r), err
}

// parseRouteTarget parses the route target that follows "redirect".
func (p *parser) parseRouteTarget() (RouteTarget, error) {
	at, text := p.word()
	colon := strings.LastIndexByte(text, ':')
	if colon < 0 {
		return RouteTarget{}, p.fail(at, text, ErrValue, "not a route target").advise("write one such as 65001:666, 192.0.2.1:666 or [2001:db8::1]:666")
	}
	admin := text[:colon]
	local, err := strconv.ParseUint(text[colon+1:], 10, 32)
	if err != nil {
		return RouteTarget{}, p.fail(at+colon+1, text[colon+1:], ErrValue, "not a 32-bit number")
	}
	t := RouteTarget{Local: uint32(local)}
	number, long := strings.CutSuffix(admin, "L")
	inner, open := strings.CutPrefix(admin, "[")
	inner, closed := strings.CutSuffix(inner, "]")
	switch asn, err := strconv.ParseUint(number, 10, 32); {
	case err == nil && (long || asn > math.MaxUint16):
		t.Form, t.ASN = RTFormAS4, ASN(asn)
	case err == nil:
		t.Form, t.ASN = RTFormAS2, ASN(asn)
	default:
		a, err := netip.ParseAddr(inner)
		// IPv6 addresses must be in brackets, and IPv4 addresses must not.
		badBrackets := a.Is4() == open || open != closed
		if err != nil || badBrackets || a.Zone() != "" {
			return t, p.fail(at, admin, ErrValue, "not an AS number, an IPv4 address or an IPv6 address in brackets")
		}
		t.Form, t.Address = RTFormIPv6, a
		if a.Is4() {
			t.Form = RTFormIPv4
		}
	}
	if err := t.Validate(); err != nil {
		return t, p.fail(at, text, ErrValue, "%s is above %d, the maximum in a route target that begins with %s",
			text[colon+1:], math.MaxUint16, admin)
	}
	return t, nil
}

// parseRedirectIP parses the address, and the optional "copy", that follow "redirect-ip".
func (p *parser) parseRedirectIP() (Action, error) {
	at, text := p.word()
	a, err := netip.ParseAddr(text)
	if err != nil {
		return Action{}, p.fail(at, text, ErrValue, "not an address").advise("write one such as 192.0.2.1 or 2001:db8::1")
	}
	if err := validateNextHop(a); err != nil {
		return Action{}, p.wrap(at, text, err)
	}
	return RedirectIP(a, p.acceptWord("copy")), nil
}

// ParseRouteTarget parses a route target in the text form of a rule: ASN:LOCAL, ADDRESS:LOCAL for
// IPv4, or [ADDRESS]:LOCAL for IPv6. An L after the AS number selects the four-octet form even if
// the number fits in two octets. It is the inverse of RouteTarget.String. Errors wrap ErrValue.
func ParseRouteTarget(s string) (RouteTarget, error) {
	p := &parser{in: s}
	t, err := p.parseRouteTarget()
	if err == nil && p.pos < len(p.in) {
		err = p.fail(p.pos, p.in[p.pos:], ErrValue, "not part of a route target")
	}
	if syntax, ok := errors.AsType[*SyntaxError](err); ok {
		return RouteTarget{}, fmt.Errorf("cannot parse route target %q: %w", truncateInput(s), syntax.Err)
	}
	return t, err
}

// truncateInput shortens s to maxQuote bytes for quoting in an error message.
func truncateInput(s string) string { return s[:min(len(s), maxQuote)] }
