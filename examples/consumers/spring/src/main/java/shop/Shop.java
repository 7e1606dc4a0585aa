package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

@SpringBootApplication
public class Shop {
    public static void main(String[] args) {
        try {
            SpringApplication.run(Shop.class, args);
        } catch (RuntimeException e) { // Spring has logged it
            // If the name server does not answer, RocketMQ's threads would keep an idle process alive.
            System.exit(1);
        }
    }
}
