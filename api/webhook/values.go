package webhook

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// evalField evaluates the expression for the named field. It returns nil if the field has no
// expression or its value is absent or null. If the evaluation fails, it records a warning and
// returns nil.
func (r *signalBuilder) evalField(field string) ref.Val {
	p, ok := r.m.programs[field]
	if !ok {
		return nil
	}
	v, _, err := p.ContextEval(r.ctx, r.vars)
	if err != nil {
		r.warn(field, describeEvalError(err), "send a body that matches the webhook's mapping")
		return nil
	}
	if o, ok := v.(*types.Optional); ok {
		if !o.HasValue() {
			return nil
		}
		v = o.GetValue()
	}
	if v.Type() == types.NullType {
		return nil
	}
	return v
}

// evalFieldAsList evaluates the expression for the named field and returns the elements of the
// resulting list. A single value is returned as a list of one.
func (r *signalBuilder) evalFieldAsList(field string) []ref.Val {
	v := r.evalField(field)
	if v == nil {
		return nil
	}
	list, ok := v.(traits.Lister)
	if !ok {
		return []ref.Val{v}
	}
	var out []ref.Val
	for it := list.Iterator(); it.HasNext() == types.True; {
		out = append(out, it.Next())
	}
	return out
}

// readStrings returns the values of field as strings, and splits each at commas, semicolons and
// white space. Numbers are converted to strings.
func (r *signalBuilder) readStrings(field string) []string {
	var out []string
	for _, v := range r.evalFieldAsList(field) {
		s, ok := asText(v)
		if !ok {
			r.warn(field, "the value contains a "+v.Type().TypeName(), "the mapping must return a string or a list of strings")
			continue
		}
		out = append(out, strings.FieldsFunc(s, func(c rune) bool { return strings.ContainsRune(",; \t\r\n", c) })...)
	}
	return out
}

// readString returns the value of field as a string, or its first element if it is a list. Numbers
// are converted to strings, so that IDs need no quotes.
func (r *signalBuilder) readString(field string) string {
	list := r.evalFieldAsList(field)
	if len(list) == 0 {
		return ""
	}
	s, ok := asText(list[0])
	if !ok {
		r.warn(field, "it is a "+list[0].Type().TypeName()+", not a string", "the mapping must return a string")
	}
	if len(list) > 1 {
		r.warn(field, fmt.Sprintf("there are %d values, and only the first is used", len(list)), "send a separate signal for each value")
	}
	return strings.TrimSpace(s)
}

func asText(v ref.Val) (string, bool) {
	switch v := v.(type) {
	case types.String:
		return string(v), true
	case types.Int:
		return strconv.FormatInt(int64(v), 10), true
	case types.Uint:
		return strconv.FormatUint(uint64(v), 10), true
	case types.Double:
		if isWholeNumber(float64(v)) {
			return strconv.FormatUint(uint64(v), 10), true
		}
		return strconv.FormatFloat(float64(v), 'g', -1, 64), true
	}
	return "", false
}

// readAttackID returns the attack ID. An ID that is too long for a signal is truncated and suffixed
// with its hash, so that it stays unique.
func (r *signalBuilder) readAttackID() string {
	id := r.readString(fieldAttackID)
	if id == "" {
		r.rejectMissing(fieldAttackID)
	}
	if len(id) > decide.MaxAttackID {
		sum := sha256.Sum256([]byte(id))
		digest := "-" + hex.EncodeToString(sum[:16])
		id = strings.ToValidUTF8(id[:decide.MaxAttackID-len(digest)], "") + digest
	}
	return id
}

// readSeq returns the signal's sequence number. If that is missing or invalid, it returns the given
// time in Unix nanoseconds.
func (r *signalBuilder) readSeq(at time.Time) uint64 {
	now := uint64(max(at.UnixNano(), 0))
	text := r.readString(fieldSeq)
	if text == "" {
		return now
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		r.warn(fieldSeq, fmt.Sprintf("%q is not a whole number", spelling.Short(text)), "the mapping must return a whole number")
		return now
	}
	return n
}

// warnOnError records err as a warning for field if it is a *spelling.Error, and reports whether
// err is non-nil.
func (r *signalBuilder) warnOnError(field string, err error) bool {
	if wrong, ok := errors.AsType[*spelling.Error](err); ok {
		r.warn(field, wrong.Problem, wrong.Fix)
	}
	return err != nil
}

// readVector returns the normalized attack vector, so that "DNS Amplification" becomes
// dns_amplification. An unrecognized name yields attack.VectorUnknown, and the attack gets no rule,
// because that rule would lack the ports that the name implies.
func (r *signalBuilder) readVector() string {
	text := r.readString(fieldVector)
	name := attack.Vector(strings.NewReplacer(" ", "_", "-", "_").Replace(strings.ToLower(text)))
	if name == "" {
		r.rejectMissing(fieldVector)
		return ""
	}
	if _, known := r.m.vectors[name]; known {
		return string(name)
	}
	r.warn(fieldVector, fmt.Sprintf("%q is not a known vector", spelling.Short(text)), attack.VectorFix("write", name))
	r.widening = append(r.widening, r.warnings[len(r.warnings)-1])
	return string(attack.VectorUnknown)
}

// readPrefixes returns the addresses and prefixes in the named field, at most as many as the given
// limit. It skips, with a warning, those whose address family differs from that of the first
// target.
func (r *signalBuilder) readPrefixes(field string, limit int) []string {
	var out []string
	for _, text := range r.readStrings(field) {
		if host, err := netip.ParseAddrPort(text); err == nil {
			// Strip the port from a value such as 203.0.113.5:9100.
			text = host.Addr().String()
		}
		// Strip an IPv6 zone, which is meaningful only on the sender's host.
		host, _, _ := strings.Cut(text, "%")
		p, err := spelling.Prefix(host)
		if r.warnOnError(field, err) {
			continue
		}
		if !r.firstTarget.IsValid() {
			r.firstTarget = p
		}
		if p.Addr().Is4() != r.firstTarget.Addr().Is4() {
			r.warn(field, fmt.Sprintf("%s is not in the same address family as %s", p, r.firstTarget), "send one signal per address family")
			continue
		}
		if len(out) == limit {
			r.warn(field, fmt.Sprintf("only the first %d values are used", limit), "send several signals")
			break
		}
		if p.Masked() != p {
			r.warn(field, fmt.Sprintf("%q has host bits, and is treated as %s", spelling.Short(text), p.Addr()), "write "+p.Masked().String()+" if the whole prefix is meant")
			p = netip.PrefixFrom(p.Addr(), p.Addr().BitLen())
		}
		out = append(out, p.String())
	}
	return out
}

// readProtocols returns the IP protocol numbers, which may be given as numbers or names. It returns
// nil, with a warning, if there are too many.
func (r *signalBuilder) readProtocols() []uint32 {
	var out []uint32
	for _, text := range r.readStrings(fieldProtocols) {
		n, err := spelling.Protocol(text)
		if !r.warnOnError(fieldProtocols, err) {
			out = append(out, uint32(n))
		}
	}
	if len(out) > attack.MaxProtocols {
		r.warn(fieldProtocols, fmt.Sprintf("the list has %d entries", len(out)), fmt.Sprintf("send at most %d", attack.MaxProtocols))
		return nil
	}
	return out
}

// readRanges returns the numbers and ranges, such as "1024-65535", in field. If there are more than
// a signal can hold, it records a warning and returns nil, which matches all values.
func (r *signalBuilder) readRanges(field string) []*pb.Range {
	var out []*pb.Range
	for _, text := range r.readStrings(field) {
		text, _, _ = strings.Cut(text, "/") // Strip the protocol from a value such as 80/tcp.
		low, high, err := spelling.Ports(text)
		if !r.warnOnError(field, err) {
			out = append(out, &pb.Range{Low: uint32(low), High: uint32(high)})
		}
	}
	if len(out) > decide.MaxRanges {
		r.warn(field, fmt.Sprintf("the list has %d entries", len(out)), fmt.Sprintf("send at most %d", decide.MaxRanges))
		return nil
	}
	return out
}

// readRate returns the first valid bit rate or packet rate in field, which may have a unit. It
// returns 0, meaning not measured, if there is none.
func (r *signalBuilder) readRate(field string) float64 {
	unit := spelling.Bits
	if field == fieldPackets || field == fieldBaselinePackets {
		unit = spelling.Packets
	}
	for _, v := range r.evalFieldAsList(field) {
		n, err := spelling.Measured(fmt.Sprint(v.Value()), unit)
		if !r.warnOnError(field, err) {
			return n
		}
	}
	return 0
}

// readConfidence returns the confidence, which may be given as a fraction or as a percentage with a
// % sign. It returns 0 if the value is missing or invalid.
func (r *signalBuilder) readConfidence() float64 {
	text := r.readString(fieldConfidence)
	if text == "" {
		return 0
	}
	n, err := spelling.Share(text)
	if err != nil {
		r.warn(fieldConfidence, fmt.Sprintf("%q is not between 0 and 1", spelling.Short(text)), "write a number from 0 to 1")
		return 0
	}
	return n
}

// readDetectedAt returns the time at which the attack was detected, and whether the field holds a
// valid time.
func (r *signalBuilder) readDetectedAt() (at time.Time, ok bool) {
	text := r.readString(fieldDetected)
	if text == "" {
		return at, false
	}
	at, err := spelling.Time(text, nil)
	return at, !r.warnOnError(fieldDetected, err)
}

// readBool returns the boolean value of the named field, or false if it is absent. Any other value
// rejects the signal, because a drill must not be mistaken for a real attack or the reverse.
func (r *signalBuilder) readBool(field string) bool {
	v := r.evalField(field)
	if v == nil {
		return false
	}
	text := fmt.Sprint(v.Value())
	if yes, err := spelling.Truth(text); err == nil || text == "" {
		return yes
	}
	r.reject(field, fmt.Sprintf("%q is neither true nor false", spelling.Short(fmt.Sprint(v.Value()))), "the mapping must return true or false")
	return false
}
