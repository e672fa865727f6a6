package traffic

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// TCP flags.
const (
	FIN = 1 << iota
	SYN
	RST
	PSH
	ACK
	URG
)

// IP protocols.
const (
	ICMP = 1
	TCP  = 6
	UDP  = 17
	GRE  = 47
	ESP  = 50
)

// The fragment bits of RFC 8955 section 4.2.2.12.
const (
	DontFragment = 1 << iota
	LaterFragment
	FirstFragment
	LastFragment
)

// Named returns the number of a named protocol, TCP flag or fragment bit.
func Named(name string) (number int, known bool) {
	number, known = map[string]int{
		"icmp": ICMP, "tcp": TCP, "udp": UDP, "gre": GRE, "esp": ESP,
		"fin": FIN, "syn": SYN, "rst": RST, "psh": PSH, "ack": ACK, "urg": URG,
		"dont-fragment": DontFragment, "is-fragment": LaterFragment,
		"first-fragment": FirstFragment, "last-fragment": LastFragment,
	}[name]
	return number, known
}

// ParseRange parses a number such as "52", a range such as "100-700", or names joined by plus
// signs, such as "syn+ack".
func ParseRange(text string) (low, high int, err error) {
	if text != "" && text[0] >= 'a' {
		for name := range strings.SplitSeq(text, "+") {
			number, known := Named(name)
			if !known {
				return 0, 0, fmt.Errorf("%q is not a protocol, flag or fragment bit", name)
			}
			low |= number
		}
		return low, low, nil
	}
	from, to, _ := strings.Cut(text, "-")
	low, lowErr := strconv.Atoi(from)
	high, highErr := strconv.Atoi(cmp.Or(to, from))
	if lowErr != nil || highErr != nil || low > high {
		return 0, 0, fmt.Errorf("%q is not a number or a range", text)
	}
	return low, high, nil
}

// distribution is a weighted random choice of integers. For example, "52*3 100-700" yields 52 three
// times out of four, and otherwise a uniform value from 100 to 700.
type distribution []weightedRange

type weightedRange struct {
	low, high int
	// cumulativeWeight is the sum of the weights of this range and all earlier ones.
	cumulativeWeight float64
}

// UnmarshalJSON parses a distribution from a JSON number or string.
func (c *distribution) UnmarshalJSON(data []byte) error {
	var options distribution
	total := 0.0
	for item := range strings.FieldsSeq(strings.Trim(string(data), `"`)) {
		value, weightText, _ := strings.Cut(item, "*")
		low, high, err := ParseRange(value)
		if err != nil {
			return err
		}
		weight, err := strconv.ParseFloat(cmp.Or(weightText, "1"), 64)
		if err != nil {
			return fmt.Errorf("%q has no weight", item)
		}
		total += weight
		options = append(options, weightedRange{low, high, total})
	}
	if len(options) == 0 {
		return errors.New("a distribution is empty")
	}
	*c = options
	return nil
}

func (c distribution) draw(random *Random) int {
	point := random.Float() * c[len(c)-1].cumulativeWeight
	i := 0
	for i < len(c)-1 && c[i].cumulativeWeight <= point {
		i++
	}
	return c[i].low + random.Below(c[i].high-c[i].low+1)
}

func (c distribution) highest() (highest int) {
	for _, o := range c {
		highest = max(highest, o.high)
	}
	return highest
}
