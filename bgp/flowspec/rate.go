package flowspec

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// BytesPerSecond is a rate of traffic in bytes per second, the unit of RFC 8955 section 7.1.
type BytesPerSecond float64

// PacketsPerSecond is a rate of traffic in packets per second, the unit of RFC 8955 section 7.2.
type PacketsPerSecond float64

// rateUnit is what a rate is counted in, and the greatest multiple of it that the text form has.
type rateUnit struct {
	name string
	most int // the power of ten of that multiple
}

// The units of the text form. Each has multiples by thousands, such as Mbps.
//
//nolint:gochecknoglobals // Nobody writes to them.
var (
	inBits    = rateUnit{"bps", 12}
	inBytes   = rateUnit{"Bps", 12}
	inPackets = rateUnit{"pps", 9}
)

const thousands = "kMGT"

// ParseRate reads a rate with its unit: bits per second (bps, kbps, Mbps, Gbps, Tbps) or bytes per second (Bps, kBps,
// MBps, GBps, TBps), multipliers decimal, so that 1Mbps is 125000 bytes per second; package spelling says what else is
// taken. A rate without a unit, negative, not finite, or above 0 and below 1 byte per second is refused.
func ParseRate(s string) (BytesPerSecond, error) {
	v, unit, err := spelling.Rate(s, spelling.Anything)
	switch {
	case err != nil:
		return 0, noRate(err)
	case unit == spelling.Packets:
		return 0, refuse(ErrRate, "cannot parse rate %q: packets, where a rate of bits or bytes is wanted", s)
	case unit == spelling.Bits:
		v /= 8 // exact: a power of two
	}
	if err := BytesPerSecond(v).validate(); err != nil {
		return 0, fmt.Errorf("cannot parse rate %q: %w", s, err)
	}
	return BytesPerSecond(v), nil
}

// ParsePacketRate reads a rate in packets per second with its unit (pps, kpps, Mpps, Gpps), multipliers decimal. What it refuses
// is as with ParseRate.
func ParsePacketRate(s string) (PacketsPerSecond, error) {
	v, unit, err := spelling.Rate(s, spelling.Anything)
	switch {
	case err != nil:
		return 0, noRate(err)
	case unit != spelling.Packets:
		return 0, refuse(ErrRate, "cannot parse rate %q: not of packets", s).advise("write one such as 5kpps")
	}
	if err := PacketsPerSecond(v).validate(); err != nil {
		return 0, fmt.Errorf("cannot parse rate %q: %w", s, err)
	}
	return PacketsPerSecond(v), nil
}

// noRate is the error about a text that is no rate, with its fix.
func noRate(err error) error {
	var wrong *spelling.Error
	if !errors.As(err, &wrong) {
		return err
	}
	return refuse(ErrRate, "cannot parse rate: %s", wrong.Problem).advise("%s", wrong.Fix)
}

func (r BytesPerSecond) validate() error   { return validateRate(float64(r), "byte") }
func (r PacketsPerSecond) validate() error { return validateRate(float64(r), "packet") }

func validateRate(v float64, of string) error {
	switch {
	case math.IsNaN(v) || math.IsInf(v, 0):
		return refuse(ErrRate, "%v %ss/s is not finite", v, of)
	case v < 0:
		return refuse(ErrRate, "%v %ss/s is negative", v, of)
	case v > 0 && v < 1:
		return refuse(ErrRate, "%v %ss/s is below 1 %s/s, which a router may round to 0 and so discard everything", v, of, of)
	}
	return nil
}

// String returns r in the greatest unit of bits per second that needs no leading zero, such as 10Mbps. ParseRate of
// it gives r again, if r is a rate that ParseRate accepts.
func (r BytesPerSecond) String() string { return formatBytes(float64(r), 64) }

// AppendTo appends what String returns.
func (r BytesPerSecond) AppendTo(b []byte) []byte { return appendBytes(b, float64(r), 64) }

// String returns r in the greatest unit that needs no leading zero, such as 5kpps. ParsePacketRate of it gives r again,
// if r is a rate that ParsePacketRate accepts.
func (r PacketsPerSecond) String() string { return formatRate(float64(r), 64, inPackets) }

// AppendTo appends what String returns.
func (r PacketsPerSecond) AppendTo(b []byte) []byte {
	return appendInUnits(b, float64(r), 64, inPackets)
}

// formatBytes prints r bytes per second with as many digits as a float of that many bits needs.
func formatBytes(r float64, bits int) string {
	var stack [32]byte
	return string(appendBytes(stack[:0], r, bits))
}

func appendBytes(b []byte, r float64, bits int) []byte {
	v := r * 8
	most := math.MaxFloat64
	if bits == 32 {
		most = math.MaxFloat32
	}
	if math.Abs(v) > most && math.Abs(r) <= most {
		return appendInUnits(b, r, bits, inBytes) // eight times as much has no float
	}
	return appendInUnits(b, v, bits, inBits)
}

func formatRate(v float64, bits int, unit rateUnit) string {
	var stack [32]byte
	return string(appendInUnits(stack[:0], v, bits, unit))
}

// appendInUnits prints v with as many digits as a float of that many bits needs, in the greatest multiple of the unit that needs no
// leading zero.
func appendInUnits(b []byte, v float64, bits int, unit rateUnit) []byte {
	if v == 0 || math.IsNaN(v) || math.IsInf(v, 0) {
		return append(strconv.AppendFloat(b, v, 'f', -1, bits), unit.name...)
	}
	if v < 0 {
		b, v = append(b, '-'), -v
	}
	var number [32]byte
	digits, exp := digitsOf(number[:0], v, bits)
	times := min(max(exp, 0), unit.most) / 3 // by a thousand
	b = appendShifted(b, digits, exp-3*times)
	if times > 0 {
		b = append(b, thousands[times-1])
	}
	return append(b, unit.name...)
}

// digitsOf appends the fewest digits that tell v, positive and finite, from any other float of that many bits, to nothing; the first
// stands for 10^exp.
func digitsOf(b []byte, v float64, bits int) (digits []byte, exp int) {
	// Up to these bounds the floats are so close that a whole number has its own digits, and they are quickly told.
	exact := 1e15
	if bits == 32 {
		exact = 1 << 24
	}
	if n := uint64(min(v, exact)); v < exact && v == float64(n) {
		b = strconv.AppendUint(b, n, 10)
		return bytes.TrimRight(b, "0"), len(b) - 1
	}
	mantissa, exponent, _ := bytes.Cut(strconv.AppendFloat(b, v, 'e', -1, bits), []byte("e"))
	exp, _ = strconv.Atoi(string(exponent)) // AppendFloat wrote it
	if len(mantissa) > 2 {
		return append(mantissa[:1], mantissa[2:]...), exp // without the point
	}
	return mantissa, exp
}

// appendShifted appends digits, of which the first stands for 10^exp, without an exponent. It works on the digits because a division
// by a power of ten would not be exact.
func appendShifted(b, digits []byte, exp int) []byte {
	switch point := 1 + exp; {
	case point <= 0:
		return append(appendZeros(append(b, "0."...), -point), digits...)
	case point >= len(digits):
		return appendZeros(append(b, digits...), point-len(digits))
	default:
		return append(append(append(b, digits[:point]...), '.'), digits[point:]...)
	}
}

func appendZeros(b []byte, n int) []byte {
	for range n {
		b = append(b, '0')
	}
	return b
}
