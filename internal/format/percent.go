package format

import "fmt"

// Percent prints a share from 0 to 1 in whole percent. It never rounds to none or to all: 0.004 is "<1 %" and 0.996 is ">99 %".
func Percent(share float64) string {
	switch {
	case share > 0 && share < 0.01:
		return "<1 %"
	case share > 0.99 && share < 1:
		return ">99 %"
	default:
		return fmt.Sprintf("%.0f %%", 100*share)
	}
}
