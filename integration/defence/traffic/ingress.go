package traffic

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
)

// Ingress holds the percentage of source networks that enter at each router. A nil *Ingress means a
// single router.
type Ingress []float64

// ParseIngress parses a list of percentages that add up to 100, such as "60,25,10,5".
func ParseIngress(text string) (*Ingress, error) {
	var ingress Ingress
	total := 0.0
	for word := range strings.SplitSeq(text, ",") {
		percent, err := strconv.ParseFloat(word, 64)
		if valid := err == nil && percent >= 1; !valid {
			return nil, fmt.Errorf("%q is not a percentage of at least 1", word)
		}
		ingress = append(ingress, percent)
		total += percent
	}
	if math.Abs(total-100) > 1 {
		return nil, fmt.Errorf("the percentages add up to %g, not 100", total)
	}
	return &ingress, nil
}

// Routers returns the number of ingress routers.
func (in *Ingress) Routers() int {
	if in == nil {
		return 1
	}
	return len(*in)
}

// routerFor returns the index of the router at which packets from source enter. All sources in one
// /22 or /48 use the same router.
func (in *Ingress) routerFor(source netip.Addr) uint8 {
	if in == nil {
		return 0
	}
	octets := source.As16()
	network := Random(uint64(octets[12])<<16 | uint64(octets[13])<<8 | uint64(octets[14]>>2))
	if source.Is6() {
		network = Random(binary.BigEndian.Uint32(octets[2:]))
	}
	point := 100 * network.Float()
	for i, percent := range *in {
		point -= percent
		if point < 0 {
			return uint8(i)
		}
	}
	return 0
}
