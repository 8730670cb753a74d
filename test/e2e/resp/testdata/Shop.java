package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.*;

@SpringBootApplication
@RestController
public class Shop {
    @GetMapping("/")
    String home() { return "welcome"; }

    public static void main(String[] args) { SpringApplication.run(Shop.class, args); }
}
