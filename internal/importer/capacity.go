package importer

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/text/width"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/inventory"
)

//nolint:gochecknoglobals // Compiled once, and never written to.
var (
	// titleUnitPattern matches the unit in a column title such as "Capacity (Mbit/s)" or
	// "capacity_kbps".
	titleUnitPattern = spelling.Pattern(`([kKmMgGtT]?)(?:bps|BPS|(?i:bits?)|b/s)(?:$|[^a-zA-Z])`)
	// bundlePattern matches several links of the same speed, such as "2x10G" or "10G x 2".
	bundlePattern = spelling.Pattern(`^(?:([1-9][0-9]{0,2}) ?[xX×*] ?([0-9].*)|(.*[a-zA-Z]|.*(?i:base-[a-z]+)[0-9]+) ?[xX×*] ?([1-9][0-9]{0,2}))$`)
	// ethernetSpeedPattern matches an Ethernet port speed, such as "10GE", "10 GbE", "10GigE", "10
	// Gigabit", "10G Ethernet" or "10GBASE-LR".
	ethernetSpeedPattern = spelling.Pattern(`^([0-9.,]+) ?(?i:ge|gbe|gige|(?:g|gig|gigabit)(?: ethernet)?|gbase-[a-z0-9]+)$`)
	// physicalLayerPattern matches the name of a physical layer that looks like a bundle. For
	// example, 10GBASE-LX4 is a single link.
	physicalLayerPattern = spelling.Pattern(`(?i:base-[bcefklsz]x)[0-9]+$`)
	// byteUnitPattern matches a value such as "10 GB", which is written as bytes but usually means
	// bits per second.
	byteUnitPattern = spelling.Pattern(`^(.*[0-9]\W*[kKmMgGtT])B$`)
	// ambiguousSeparatorPattern matches a number such as "1,000", whose only separator may be a
	// thousands separator or a decimal mark.
	ambiguousSeparatorPattern = spelling.Pattern(`^\+?([1-9][0-9]{0,2})([.,])([0-9]{3})($|[^0-9.,eE].*)`)
	// leadingNumberPattern matches a number with at least one separator at the start of a capacity.
	leadingNumberPattern = spelling.Pattern(`^\+?[0-9]*[.,][0-9.,]*[0-9]`)
)

// DecimalMark is the decimal separator that a file uses, either "." or ",". It is empty if unknown.
type DecimalMark string

// DecimalMarkOf infers the decimal mark from unambiguous capacities such as "2,5" or "1.000.000".
// It returns an empty mark if there are none, or if they disagree.
func DecimalMarkOf(capacities []string) (mark DecimalMark) {
	for _, text := range capacities {
		_, text = splitBundle(text)
		number := leadingNumberPattern().FindString(text)
		if number == "" || ambiguousSeparatorPattern().MatchString(text) {
			continue
		}
		last := string(number[strings.LastIndexAny(number, ".,")])
		shown := DecimalMark(last)
		if strings.Count(number, last) > 1 {
			// A repeated separator is the thousands separator, so the decimal mark is the other
			// character.
			shown = DecimalMark(strings.Trim(".,", last))
		}
		if mark != "" && mark != shown {
			return ""
		}
		mark = shown
	}
	return mark
}

// splitBundle splits a capacity such as "2x10G" into the number of links and the speed of each. For
// any other text it returns 1 and the text.
func splitBundle(text string) (links int, speed string) {
	// East Asian keyboards produce full-width digits.
	text = strings.TrimSpace(width.Fold.String(text))
	m := bundlePattern().FindStringSubmatch(text)
	if m == nil || (m[4] != "" && physicalLayerPattern().MatchString(text)) {
		return 1, text
	}
	// The pattern matches only digits, so Atoi cannot fail.
	links, _ = strconv.Atoi(cmp.Or(m[1], m[4]))
	return links, cmp.Or(m[2], m[3])
}

// ParseCapacity parses text as the capacity of a customer's access line. The argument title is the
// name of the column or field, and supplies the unit for a bare number. A bare number without such
// a unit is an error, because inventories use bit/s, kbit/s and Mbit/s alike. An ambiguous value
// such as "1,000" or "10 GB" is also an error, unless the file's decimal mark or the title resolves
// the ambiguity.
func ParseCapacity(text, title string, mark DecimalMark) (flowspec.BytesPerSecond, error) {
	written := spelling.Short(text)
	links, text := splitBundle(text)
	if m := ambiguousSeparatorPattern().FindStringSubmatch(text); m != nil {
		thousands := m[1] + m[3] + m[4]
		decimals := m[1] + "." + m[3] + "0" + m[4]
		switch mark {
		case "":
			return 0, fmt.Errorf("capacity %q is ambiguous: the separator may mark thousands or decimals; write %s or %s",
				written, spelling.Short(thousands), spelling.Short(decimals))
		case DecimalMark(m[2]):
			text = decimals
		default:
			text = thousands
		}
	}
	text = ethernetSpeedPattern().ReplaceAllString(text, "${1}Gbps")
	unit := titleUnitPattern().FindStringSubmatch(width.Fold.String(title))
	if m := byteUnitPattern().FindStringSubmatch(text); m != nil {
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
