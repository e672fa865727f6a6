package importer

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/text/width"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/policy/inventory"
)

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// titleUnit finds the unit in a title such as "Capacity (Mbit/s)" or "capacity_kbps".
	titleUnit = spelling.Pattern(`([kKmMgGtT]?)(?:bps|BPS|(?i:bits?)|b/s)(?:$|[^a-zA-Z])`)
	// bundle is several links of one speed: 2x10G, 10G x 2.
	bundle = spelling.Pattern(`^(?:([1-9][0-9]{0,2}) ?[xX×*] ?([0-9].*)|(.*[a-zA-Z]|.*(?i:base-[a-z]+)[0-9]+) ?[xX×*] ?([1-9][0-9]{0,2}))$`)
	// ethernet is a port's speed: 10GE, 10 GbE, 10GigE, 10 Gigabit, 10G Ethernet, 10GBASE-LR.
	ethernet = spelling.Pattern(`^([0-9.,]+) ?(?i:ge|gbe|gige|(?:g|gig|gigabit)(?: ethernet)?|gbase-[a-z0-9]+)$`)
	// medium is the name of a physical layer that ends like a bundle: 10GBASE-LX4 is one link.
	medium = spelling.Pattern(`(?i:base-[bcefklsz]x)[0-9]+$`)
	// capitalB is an amount of bytes by its spelling, and mostly meant as bits a second: 10 GB.
	capitalB = spelling.Pattern(`^(.*[0-9]\W*[kKmMgGtT])B$`)
	// threeDigits is a number whose one separator may stand before thousands or before decimals.
	threeDigits = spelling.Pattern(`^\+?([1-9][0-9]{0,2})([.,])([0-9]{3})($|[^0-9.,eE].*)`)
	// leadingNumber is the digits and separators that a capacity begins with.
	leadingNumber = spelling.Pattern(`^\+?[0-9]*[.,][0-9.,]*[0-9]`)
)

// DecimalMark is what stands before the decimals of a file's numbers: "." or ","; empty if that is not known.
type DecimalMark string

// DecimalMarkOf returns the mark that some capacities show, as 2,5 or 1.000.000 do. It is empty if none does, or if they disagree.
func DecimalMarkOf(capacities []string) (mark DecimalMark) {
	for _, text := range capacities {
		_, text = splitBundle(text)
		number := leadingNumber().FindString(text)
		if number == "" || threeDigits().MatchString(text) {
			continue
		}
		last := string(number[strings.LastIndexAny(number, ".,")])
		shown := DecimalMark(last)
		if strings.Count(number, last) > 1 { // it separates thousands
			shown = DecimalMark(strings.Trim(".,", last))
		}
		if mark != "" && mark != shown {
			return ""
		}
		mark = shown
	}
	return mark
}

// splitBundle returns how many links a capacity names, and the speed of one.
func splitBundle(text string) (links int, speed string) {
	text = strings.TrimSpace(width.Fold.String(text)) // East Asian keyboards type full-width digits
	m := bundle().FindStringSubmatch(text)
	if m == nil || (m[4] != "" && medium().MatchString(text)) {
		return 1, text
	}
	links, _ = strconv.Atoi(cmp.Or(m[1], m[4])) // the pattern takes only digits
	return links, cmp.Or(m[2], m[3])
}

// Capacity reads the capacity of a customer's access. A bare number takes its unit from the title of its column or field, and is an error
// without one: inventories use bit/s, kbit/s and Mbit/s alike. So is what may be read in two ways, unless the mark or the title settles it.
func Capacity(text, title string, mark DecimalMark) (flowspec.BytesPerSecond, error) {
	written := spelling.Short(text)
	links, text := splitBundle(text)
	if m := threeDigits().FindStringSubmatch(text); m != nil {
		thousands := m[1] + m[3] + m[4]
		decimals := m[1] + "." + m[3] + "0" + m[4]
		switch mark {
		case "":
			return 0, fmt.Errorf("capacity %q is ambiguous: it may be thousands or decimals; write %s or %s",
				written, spelling.Short(thousands), spelling.Short(decimals))
		case DecimalMark(m[2]):
			text = decimals
		default:
			text = thousands
		}
	}
	text = ethernet().ReplaceAllString(text, "${1}Gbps")
	unit := titleUnit().FindStringSubmatch(width.Fold.String(title))
	if m := capitalB().FindStringSubmatch(text); m != nil {
		if unit == nil {
			speed := spelling.Short(m[1])
			return 0, fmt.Errorf("capacity %q is ambiguous: it may be bits or bytes; write %sbit/s or %sB/s", written, speed, speed)
		}
		text = m[1] + "bps"
	}
	if _, err := spelling.Number(text); err == nil {
		if unit == nil {
			return 0, fmt.Errorf("capacity %q has no unit; write it in the value (100Mbps) or in the name (capacity_mbps)", written)
		}
		text += strings.ToUpper(unit[1]) + "bps"
	}
	bits, err := spelling.Measured(text, spelling.Bits)
	if err != nil {
		return 0, fmt.Errorf("capacity %w", err)
	}
	d := &inventory.Customer{ID: "x", Capacity: flowspec.BytesPerSecond(float64(links) * bits / 8)}
	if wrong := d.Validate(); len(wrong) > 0 {
		return 0, fmt.Errorf("%s; %s", wrong[0].Problem, wrong[0].Fix)
	}
	return d.Capacity, nil
}
