package flowspec

import (
	"errors"
	"strings"
	"testing"
)

// TestParseMatchErrorSuggestsFix checks that the SyntaxError for a near miss, such as a misspelled
// keyword, suggests a fix.
func TestParseMatchErrorSuggestsFix(t *testing.T) {
	for _, tt := range []struct{ name, in, want string }{
		{"plural of an alias", "ipv4 lengths 5", "did you mean len?"},
		{"underscore in an alias", "ipv4 packet_length 5", "did you mean len?"},
		{"dst_port", "ipv4 dst_port 53", "did you mean dport?"},
		{"a typo", "ipv4 spport 53", "did you mean sport?"},
		{"a missing dash", "ipv4 tcpflags syn", "did you mean tcp-flags?"},
		{"several keywords are equally close", "ipv4 xport 53", "known are dst src proto"},
		{"no keyword is close", "ipv4 destination-host x", "known are dst src proto"},
		{"a protocol alone", "ipv4 udp", "write proto udp"},
		{"a comma in a list", "ipv4 sport 53,54", `column 14: ",": a comma joins nothing here; use | for a list`},
		{"a comma between exceptions", "ipv4 dport !=53,!=443", "a comma joins nothing here; use & if all parts must hold"},
		{"a comma between bounds", "ipv4 len >=100, <=200", "use & if all parts must hold"},
		{"a comma before a negated flag", "ipv4 tcp-flags syn,!ack", "use & if all parts must hold"},
		{"a comma between conditions", "ipv4 sport 53, dport 1", "use | for a list"},
		{"an unknown protocol", "ipv4 proto foo", "not a protocol; write a number or one of icmp igmp"},
		{"an action", "ipv4 proto udp => discard", "only the conditions are wanted here; leave the action away"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := ParseMatch(tt.in)
			var syntax *SyntaxError
			if !errors.As(err, &syntax) || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("ParseMatch(%q) = %v, want a SyntaxError containing %q", tt.in, err, tt.want)
			}
			if syntax.Fix == "" || strings.Contains(syntax.Err.Error(), syntax.Fix) {
				t.Errorf("Fix = %q, Err = %q; want a non-empty Fix that Err does not repeat", syntax.Fix, syntax.Err)
			}
		})
	}
}

// TestErrorMessagesDoNotRepeatThemselves checks that an error wraps the expected sentinel error
// without appending a sentinel's text, and gives at most one piece of advice.
func TestErrorMessagesDoNotRepeatThemselves(t *testing.T) {
	values := []error{ErrFamily, ErrEmpty, ErrHostBits, ErrOffset, ErrValue, ErrOrder, ErrRate, ErrAction, ErrTooManyValues, ErrConstant, ErrEmptyList, ErrUnknownType}
	for _, tt := range []struct {
		in   string
		kind error
	}{
		{"proto udp => discard", ErrFamily},
		{"ipv4 => discard", ErrEmpty},
		{"dst 203.0.113.7/24 => discard", ErrHostBits},
		{"dst 0.0.0.0/8-24 => discard", ErrOffset},
		{"ipv4 dport 70000 => discard", ErrValue},
		{"ipv4 proto foo => discard", ErrValue},
		{"ipv6 frag dont-fragment => discard", ErrValue},
		{"ipv4 label 5 => discard", ErrUnknownType},
		{"ipv4 dport 9-3 => discard", ErrEmptyList},
		{"ipv4 dport 1 dport 2 => discard", ErrOrder},
		{"ipv4 proto udp => rate 10", ErrRate},
		{"ipv4 proto udp => rate 7bps", ErrRate},
		{"ipv4 proto udp => drop", ErrAction},
		{"ipv4 dport 1|3|5|7|9|11 => discard", ErrTooManyValues},
		{"ipv4 dport true:1 => discard", ErrConstant},
	} {
		t.Run(tt.in, func(t *testing.T) {
			r, err := ParseRule(tt.in)
			if err == nil {
				err = CheckSafe(r.Match)
			}
			if !errors.Is(err, tt.kind) {
				t.Fatalf("error of ParseRule(%q) and CheckSafe = %v, want %v", tt.in, err, tt.kind)
			}
			for _, v := range values {
				// A sentinel's text may begin the message. At the end it would only repeat the
				// explanation.
				if strings.HasSuffix(err.Error(), ": "+v.Error()) {
					t.Errorf("error %q ends with the sentinel text %q, want no such suffix", err, v)
				}
			}
			if n := strings.Count(err.Error(), "; "); n > 1 {
				t.Errorf("error %q has %d pieces of advice, want at most 1", err, n)
			}
		})
	}
}
