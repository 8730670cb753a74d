package checkup

import "fmt"

// Percent returns a ratio as a whole percentage. It never rounds up to 100%, which means that nothing is left.
func Percent(ratio float64) string {
	if ratio < 1 {
		ratio = min(ratio, 0.99)
	}
	return fmt.Sprintf("%.0f%%", 100*ratio)
}
